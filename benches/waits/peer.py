"""Runs the workloads of the `waits` benchmark on DBOS, one phase for each line of input."""

import sys
import time
from concurrent.futures import ThreadPoolExecutor

from dbos import DBOS


@DBOS.step()
def step(number: int) -> int:
    return number


@DBOS.workflow()
def run_steps(count: int) -> None:
    for number in range(count):
        step(number)


@DBOS.workflow()
def wait() -> None:
    DBOS.recv("go", timeout_seconds=86_400)


def end_phase() -> None:
    print("done", flush=True)
    sys.stdin.readline()


def main(url: str, running: int, steps: int, waiters: int) -> None:
    sys.stdin.readline()
    DBOS(config={"name": "bench", "system_database_url": url, "log_level": "WARNING"})
    DBOS.launch()
    with ThreadPoolExecutor(running) as pool:
        # Opens the connections and prepares the statements.
        list(pool.map(run_steps, [20] * running))
        end_phase()
        list(pool.map(run_steps, [steps] * running))
        end_phase()
        handles = [DBOS.start_workflow(wait) for _ in range(waiters)]
        time.sleep(2)
        end_phase()
        list(pool.map(lambda it: DBOS.send(it.workflow_id, 1, "go"), handles))
        for handle in handles:
            handle.get_result()
        end_phase()
    DBOS.destroy()


main(sys.argv[1].replace("postgres:", "postgresql:", 1), *map(int, sys.argv[2:]))
