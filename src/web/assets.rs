//! Embeds the dashboard's static files from `page/`. They need no build step and load nothing from other
//! origins.

/// The Content Security Policy, which allows only same-origin scripts, styles and data. It requires
/// Trusted Types but allows no policy for them, so browsers refuse to parse any string as markup.
/// The hash allows the one inline script of `index.html`.
pub(super) const POLICY: &str = "default-src 'none'; style-src 'self'; img-src 'self'; \
    script-src 'self' 'sha256-ATGihXx+lD4/qb5fJYHvHND9TpKQC9kgHcMoKsDTytM='; \
    connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
    require-trusted-types-for 'script'; trusted-types 'none'";

pub(super) struct Asset {
    pub(super) path: &'static str,
    pub(super) kind: &'static str,
    pub(super) text: &'static str,
}

macro_rules! asset {
    ($name:literal) => {
        asset!($name, "text/javascript; charset=utf-8")
    };
    ($name:literal, $kind:literal) => {
        Asset {
            path: concat!("/", $name),
            kind: $kind,
            text: include_str!(concat!("page/", $name)),
        }
    };
}

pub(super) const ASSETS: &[Asset] = &[
    Asset { path: "/", ..asset!("index.html", "text/html; charset=utf-8") },
    asset!("page.css", "text/css; charset=utf-8"),
    asset!("icon.svg", "image/svg+xml"),
    asset!("app/app.css", "text/css; charset=utf-8"),
    asset!("app/actions.js"),
    asset!("app/actor-repair.js"),
    asset!("app/actor.js"),
    asset!("app/actors.js"),
    asset!("app/alert.js"),
    asset!("app/attempts.js"),
    asset!("app/attention.js"),
    asset!("app/bulk.js"),
    asset!("app/bulk-record.js"),
    asset!("app/bulk-result.js"),
    asset!("app/client.js"),
    asset!("app/controls.js"),
    asset!("app/dialog.js"),
    asset!("app/erasures.js"),
    asset!("app/exact.js"),
    asset!("app/filter.js"),
    asset!("app/find.js"),
    asset!("app/flow.js"),
    asset!("app/focus.js"),
    asset!("app/groups.js"),
    asset!("app/handlers.js"),
    asset!("app/history.js"),
    asset!("app/job-list.js"),
    asset!("app/job.js"),
    asset!("app/jobs.js"),
    asset!("app/limit-form.js"),
    asset!("app/limits.js"),
    asset!("app/live/canvas.js"),
    asset!("app/live/chart.js"),
    asset!("app/live/demo.js"),
    asset!("app/live/feed.js"),
    asset!("app/live/map.js"),
    asset!("app/live/mesh.js"),
    asset!("app/live/parts.js"),
    asset!("app/live/passes.js"),
    asset!("app/live/ring.js"),
    asset!("app/live/throughput.js"),
    asset!("app/nodes.js"),
    asset!("app/notice.js"),
    asset!("app/output.js"),
    asset!("app/overview.js"),
    asset!("app/parts.js"),
    asset!("app/plot.js"),
    asset!("app/preact.js"),
    asset!("app/queues.js"),
    asset!("app/recover.js"),
    asset!("app/resource.js"),
    asset!("app/route.js"),
    asset!("app/schedules.js"),
    asset!("app/search.js"),
    asset!("app/session.js"),
    asset!("app/shared.js"),
    asset!("app/shell.js"),
    asset!("app/singletons.js"),
    asset!("app/slowdowns.js"),
    asset!("app/table.js"),
    asset!("app/text.js"),
    asset!("app/trace.css", "text/css; charset=utf-8"),
    asset!("app/trace.js"),
    asset!("app/trace-axis.js"),
    asset!("app/trace-row.js"),
    asset!("app/update-form.js"),
    asset!("app/weights.js"),
    asset!("vendor/hooks.js"),
    asset!("vendor/preact.js"),
    asset!("vendor/LICENSE", "text/plain; charset=utf-8"),
];
