"""Calls the operations through the generated client. Usage: use_client.py URL TOKEN_FILE"""

import sys
from datetime import UTC, datetime, timedelta
from importlib import import_module
from pathlib import Path

from generated import AuthenticatedClient
from generated.models import (
    Bulk,
    BulkAction,
    Filter,
    JobUpdate,
    LimitScope,
    NewActorState,
    NewJob,
    NewLimit,
    NewPause,
    NewRetentionRule,
    NewSchedule,
    NewSignal,
    NewWeight,
    PauseScope,
    Rewind,
    Status,
)

client = AuthenticatedClient(sys.argv[1], Path(sys.argv[2]).read_text().strip())
modules = {path.stem: ".".join(path.with_suffix("").parts) for path in Path("generated/api").glob("*/[a-z]*.py")}
unused = set(modules)


def call(operation, *path, expect=200, **parameters):
    unused.discard(operation)
    response = import_module(modules[operation]).sync_detailed(*path, client=client, **parameters)
    assert response.status_code == expect and response.parsed is not None, (operation, response)
    return response.parsed


def enqueue(handler, wait_s=0, **fields):
    return call("enqueue_job", body=NewJob(handler=handler, **fields), wait_s=wait_s, expect=201)


assert call("get_session").role == "operator"
assert call("get_open_api")["info"]["title"] == "meshwork"

done = enqueue("echo", 30, arguments={"to": "zoë"})
assert done.status == Status.SUCCEEDED, done
detail = call("get_job", done.id)
assert (detail.arguments, detail.result, detail.options.pinned) == ({"to": "zoë"}, done.result, False), detail
assert call("enqueue_job", body=NewJob(handler="echo", id=done.id, arguments={"to": "zoë"})).duplicate
call("enqueue_job", body=NewJob(handler="echo", id=done.id), expect=409)
assert [job.id for job in call("look_up_jobs", ids=[done.id]).jobs] == [done.id]
assert call("enqueue_job", body=NewJob(handler=""), expect=400).field == "handler"

dead = enqueue("fail", 30, max_attempts=1)
assert [group.example for group in call("group_dead_jobs").groups] == [dead.id]
assert call("list_children", dead.id).total == 0
call("rewind_job", dead.id, body=Rewind(from_="absent"), expect=409)
finished = [Status.SUCCEEDED, Status.DEAD]
first = call("list_jobs", status=finished, limit=1)
second = call("list_jobs", status=finished, cursor=first.next_)
assert [job.id for job in first.jobs + second.jobs] == [dead.id, done.id]
count = call("count_jobs", status=finished)
bulk = Bulk(action=BulkAction.DELETE, filter_=Filter(status=finished), cursor=count.start)
assert call("change_jobs", body=bulk).changed == count.count == 2

queue = "mail/é"
assert call("pause_queue", queue).changed
later = enqueue("echo", queue=queue, at=datetime.now(UTC) + timedelta(hours=1))
dependant = enqueue("echo", after=[later.id])
assert call("get_job", dependant.id).waits_for[0].job == later.id
call("update_job", later.id, body=JobUpdate(priority=7))
assert call("get_job", later.id).priority == 7
for operation in ["run_job_now", "cancel_job", "retry_job", "retry_dependants"]:
    call(operation, later.id)
assert [row.queue for row in call("list_queues").queues if row.paused_ms] == [queue]
assert call("get_overview").store.ok
assert sum(point.succeeded for point in call("get_history").points) == 1
assert call("send_signal", body=NewSignal(signal="go", job=later.id)).job == later.id
assert call("get_actor", "account", "ada").actor is None
assert call("resume_queue", queue).changed
assert call("get_outcome", dependant.id, wait_s=30).status == Status.SUCCEEDED
assert "event: outcome" in call("follow_job", dependant.id)
call("delete_job", dependant.id)
call("get_job", dependant.id, expect=404)

assert call("set_limit", body=NewLimit(scope=LimitScope.KEY, pattern="shop/*", concurrency=2)).changed
assert [limit.concurrency for limit in call("list_limits").limits] == [2]
assert call("remove_limit", scope=LimitScope.KEY, pattern="shop/*").changed
assert call("pause_key_or_tenant", body=NewPause(scope=PauseScope.TENANT, name="acme")).changed
assert call("resume_key_or_tenant", scope=PauseScope.TENANT, name="acme").changed

assert call("set_weight", "acme", body=NewWeight(weight=3)).changed
assert [(row.tenant, row.weight) for row in call("list_weights").weights] == [("acme", 3)]
assert call("remove_weight", "acme").changed
enqueue("echo", 30, tenant="acme")
erasure = call("erase_tenant", "acme")
assert erasure.erased.jobs == 1, erasure
assert call("list_erasures").tenants == ([] if erasure.finished else ["acme"])

written = call("replace_actor", "account", "ada", body=NewActorState(version="0", format_=0, state={"balance": 1}))
assert [actor.key for actor in call("list_actors").actors] == ["ada"]
assert [row.name for row in call("list_actor_types").types] == ["account"]
assert call("get_actor_mailbox", "account", "ada").messages == []
assert call("delete_actor", "account", "ada", version=written.version).changed
assert call("list_singletons").singletons == []
call("resume_singleton", "absent", expect=404)

selector = "dead:handler:fail"
assert call("set_retention", body=NewRetentionRule(selector=selector, age_ms=60_000)).changed
assert [rule.age_ms for rule in call("list_retention").rules if rule.selector == selector] == [60_000]
assert call("remove_retention", selector=selector).changed

assert call("pause_schedule", "yearly").changed
assert call("list_schedules").schedules[0].paused_ms
assert call("resume_schedule", "yearly").changed
assert call("trigger_schedule", "yearly").outcome == "enqueued"
assert call("add_schedule", "monthly", body=NewSchedule(cron="0 0 1 * *", job=NewJob(handler="echo"))).changed
assert call("remove_schedule", "monthly").changed

assert [node.state for node in call("list_nodes").nodes] == ["alive"]
call("drain_node", "absent", expect=404)
assert call("get_key_owner", key="ada").owner == "under-test"
call("get_dashboard_series")
call("control_demo", "kill", "absent", expect=409)
# This stream never ends, and the generated client would read all of it.
unused.remove("follow_dashboard")

assert not unused, f"add calls of {sorted(unused)}"
print(f"{len(modules) - 1} of {len(modules)} operations were called, and work")
