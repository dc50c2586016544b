//! The REST API's route table, with each route's summary and required permission. Routes in
//! [`v1`] are internal unless they are marked as stable.

use std::sync::Arc;

use axum::Router;
use axum::http::Method;
use axum::middleware::map_request_with_state;
use axum::routing::get;
use serde_json::{Map, Value};

use crate::auth::Permission::{
    Acknowledge, AddAlerts, Backup, CreateJoinTokens, FinalizeUpgrade, ManageAgents, ManageConfig,
    ManageMembers, ManageNotifications, ManageOwnAccount, ManageRules, ManageUsers, Public, Read,
    Respond, RevokeCertificates, SearchActivity, Silence,
};
use crate::compat::{pagerduty, silences};
use crate::server::assets::{self, no_route};
use crate::server::endpoint::{Endpoint, route};
use crate::server::extract::Json;
use crate::server::{openapi, readiness};
use crate::v1::{
    action_links, activity, agent_tokens, agents, alerts, audit, bundles, cluster, conditions,
    config, dead_letters, explain, export, findings, incidents, notifications, processes, queue,
    receivers, revocations, rules, search, session, sso, status, stream, suspension, users,
};
use crate::{Api, ApiError, auth};

/// Path prefix for [`v1`].
pub(crate) const V1: &str = "/api/v1";
/// Path prefix for [`v2`].
pub(crate) const V2: &str = "/api/v2";

const GET: Method = Method::GET;
const POST: Method = Method::POST;
const PATCH: Method = Method::PATCH;
const DELETE: Method = Method::DELETE;

/// The native API endpoints, grouped by OpenAPI tag.
pub(crate) fn v1() -> Vec<Endpoint> {
    let tags = [
        ("alerts", alerts()),
        ("findings", findings()),
        ("incidents", incidents()),
        ("watches", watches()),
        ("notifications", notifications()),
        ("agents", agents()),
        ("rules", rules()),
        ("cluster", cluster()),
        ("session", session()),
        ("users", users()),
    ];

    let mut all = Vec::new();
    for (tag, endpoints) in tags {
        all.extend(
            endpoints
                .into_iter()
                .map(|endpoint| Endpoint { tag, ..endpoint }),
        );
    }
    all
}

fn alerts() -> Vec<Endpoint> {
    vec![
        route(GET, "/alerts", "List alerts", Read, alerts::list)
            .stable()
            .paged()
            .scope_aware(),
        route(POST, "/alerts", "Add alert", AddAlerts, alerts::add),
        route(GET, "/alerts/export", "Export alerts", Read, export::export)
            .stable()
            .scope_aware(),
        route(
            GET,
            "/alerts/{id}/process-tree",
            "Get process tree",
            Read,
            processes::tree,
        )
        .scope_aware(),
        route(
            GET,
            "/alerts/{id}/notifications",
            "List alert notifications",
            Read,
            notifications::for_alert,
        )
        .scope_aware(),
        route(GET, "/alerts/{id}", "Get alert", Read, alerts::show)
            .stable()
            .scope_aware(),
        route(GET, "/stream", "Stream events", Read, stream::stream).scope_aware(),
        route(
            GET,
            "/facets",
            "Count alerts by field",
            Read,
            search::facets,
        )
        .scope_aware(),
        route(
            GET,
            "/histogram",
            "Count alerts over time",
            Read,
            search::histogram,
        )
        .scope_aware(),
        route(GET, "/fields", "List fields", Read, conditions::fields).scope_aware(),
        route(
            POST,
            "/conditions/check",
            "Check condition",
            Read,
            conditions::check,
        )
        .scope_aware(),
    ]
}

fn findings() -> Vec<Endpoint> {
    vec![
        route(GET, "/findings", "List findings", Read, findings::list)
            .paged()
            .scope_aware(),
        route(
            GET,
            "/silences/preview",
            "Preview silence",
            Read,
            silences::preview,
        )
        .scope_aware(),
    ]
}

/// Incident and queue endpoints. All of them are available to scoped users.
fn incidents() -> Vec<Endpoint> {
    let all = [
        route(GET, "/queue", "Get queue", Read, queue::show),
        route(GET, "/incidents", "List incidents", Read, incidents::list)
            .stable()
            .paged(),
        route(
            GET,
            "/incidents/{id}/assessment",
            "Assess what is left",
            Read,
            incidents::assess,
        ),
        route(
            POST,
            "/incidents/{id}/kills",
            "Kill processes",
            Respond,
            incidents::kill,
        ),
        route(
            POST,
            "/incidents/{id}/responses",
            "Respond",
            Respond,
            incidents::respond,
        ),
        route(
            POST,
            "/incidents/{id}/responses/undo",
            "Undo response",
            Respond,
            incidents::undo,
        ),
        route(
            POST,
            "/activity/search",
            "Search activity",
            SearchActivity,
            activity::search,
        ),
        route(
            POST,
            "/activity/search/incidents",
            "Search incident activity",
            Read,
            incidents::search_activity,
        ),
        route(
            POST,
            "/activity/excerpt",
            "Read journal excerpt",
            SearchActivity,
            incidents::read_excerpt,
        ),
        route(
            POST,
            "/activity/flag",
            "Flag journal entry",
            Acknowledge,
            incidents::flag_entry,
        ),
        route(
            GET,
            "/incidents/{id}/export",
            "Export incident",
            Read,
            incidents::export,
        ),
        route(
            POST,
            "/incidents/decisions",
            "Triage incidents",
            Acknowledge,
            incidents::triage,
        )
        .stable(),
        route(
            POST,
            "/incidents/silence-proposal",
            "Propose silence",
            Read,
            incidents::propose_silence,
        ),
        route(
            GET,
            "/incidents/{id}",
            "Get incident",
            Read,
            incidents::show,
        ),
    ];
    all.map(Endpoint::scope_aware).into()
}

/// Notification, receiver and routing endpoints.
fn notifications() -> Vec<Endpoint> {
    vec![
        route(
            GET,
            "/notifications",
            "List pending notifications",
            Read,
            notifications::list,
        ),
        route(
            GET,
            "/dead-letters",
            "List dead letters",
            Read,
            dead_letters::list,
        ),
        route(
            POST,
            "/dead-letters/resend",
            "Resend dead letters",
            ManageNotifications,
            dead_letters::resend,
        ),
        route(
            POST,
            "/dead-letters/discard",
            "Discard dead letters",
            ManageNotifications,
            dead_letters::discard,
        ),
        route(GET, "/receivers", "List receivers", Read, receivers::list),
        route(
            POST,
            "/receivers/{name}/incidents",
            "Report PagerDuty incident",
            Public,
            pagerduty::handle_webhook,
        ),
        route(
            POST,
            "/receivers/{name}/test",
            "Test receiver",
            ManageNotifications,
            receivers::test,
        ),
        route(GET, "/routes", "List routes", Read, explain::list),
        route(
            GET,
            "/routes/test",
            "Test routes with stored alert",
            Read,
            explain::test_stored_alert,
        )
        .scope_aware(),
        route(
            POST,
            "/routes/test",
            "Test routes",
            Read,
            explain::test_posted_alert,
        )
        .scope_aware(),
    ]
}

fn watches() -> Vec<Endpoint> {
    vec![
        route(
            GET,
            "/watches",
            "List watches",
            Read,
            incidents::watches::list,
        )
        .scope_aware(),
        route(
            GET,
            "/incidents/{id}/watch-candidates",
            "List watch candidates",
            Read,
            incidents::watches::list_candidates,
        )
        .scope_aware(),
        route(
            POST,
            "/incidents/{id}/watches",
            "Start watches",
            Acknowledge,
            incidents::watches::start,
        )
        .scope_aware(),
        route(
            DELETE,
            "/incidents/{id}/watches",
            "End watches",
            Acknowledge,
            incidents::watches::end,
        )
        .scope_aware(),
    ]
}

/// Agent and agent token endpoints. The join endpoint is public because its handler checks the
/// agent token itself.
fn agents() -> Vec<Endpoint> {
    vec![
        route(
            GET,
            "/response/suspension",
            "Get response suspension",
            Read,
            suspension::show,
        ),
        route(
            POST,
            "/response/suspension",
            "Suspend response",
            Respond,
            suspension::suspend,
        ),
        route(
            DELETE,
            "/response/suspension",
            "Resume response",
            ManageAgents,
            suspension::resume,
        ),
        route(GET, "/agents", "List agents", Read, agents::list),
        route(POST, "/agents", "Join as agent", Public, agent_tokens::join).stable(),
        route(GET, "/agents/{name}", "Get agent", Read, agents::show),
        route(
            GET,
            "/agents/{name}/response",
            "Get response mode",
            Read,
            incidents::show_response_mode,
        ),
        route(
            DELETE,
            "/agents/{name}",
            "Remove agent",
            ManageAgents,
            agents::remove,
        ),
        route(
            GET,
            "/agent-tokens",
            "List agent tokens",
            ManageAgents,
            agent_tokens::list,
        ),
        route(
            POST,
            "/agent-tokens",
            "Create agent token",
            CreateJoinTokens,
            agent_tokens::create,
        ),
        route(
            DELETE,
            "/agent-tokens/{id}",
            "Revoke agent token",
            ManageAgents,
            agent_tokens::revoke,
        ),
    ]
}

fn rules() -> Vec<Endpoint> {
    vec![
        route(GET, "/rules", "List rules", Read, rules::list),
        route(GET, "/rules/{name}", "Get rule", Read, rules::show),
        route(GET, "/rule-bundles", "List bundles", Read, bundles::list),
        route(
            POST,
            "/rule-bundles",
            "Push bundle",
            ManageRules,
            bundles::push,
        ),
        route(
            GET,
            "/rule-bundles/{version}/diff",
            "Get bundle diff",
            Read,
            bundles::diff,
        ),
        route(
            POST,
            "/rule-bundles/{version}/promote",
            "Promote bundle",
            ManageRules,
            bundles::promote,
        ),
        route(
            POST,
            "/rule-bundles/{version}/rollback",
            "Roll back bundle",
            ManageRules,
            bundles::rollback,
        ),
    ]
}

/// Cluster status, configuration and membership endpoints.
fn cluster() -> Vec<Endpoint> {
    vec![
        route(GET, "/status", "Get status", Read, status::status).scope_aware(),
        route(GET, "/counters", "Get counters", Read, status::counters),
        route(GET, "/audit", "Get audit log", Read, audit::list),
        route(
            GET,
            "/revocations",
            "List revocations",
            Read,
            revocations::list,
        ),
        route(
            POST,
            "/revocations",
            "Revoke certificates",
            RevokeCertificates,
            revocations::revoke,
        ),
        route(
            GET,
            "/config",
            "Get configuration",
            ManageConfig,
            config::show,
        ),
        route(
            POST,
            "/config",
            "Apply configuration",
            ManageConfig,
            config::apply,
        ),
        route(
            POST,
            "/config/owner",
            "Set configuration owner",
            ManageConfig,
            config::set_owner,
        ),
        route(
            POST,
            "/config/secrets",
            "Store secret",
            ManageConfig,
            config::store_secret,
        ),
        route(
            GET,
            "/config/versions",
            "List configuration versions",
            Read,
            config::versions,
        ),
        route(
            GET,
            "/cluster/doctor",
            "Check cluster health",
            Read,
            cluster::doctor,
        ),
        route(
            GET,
            "/cluster/backup",
            "Download backup",
            Backup,
            cluster::backup,
        ),
        route(
            POST,
            "/cluster/snapshot",
            "Write snapshot",
            Backup,
            cluster::snapshot,
        ),
        route(
            POST,
            "/cluster/resume",
            "Resume restored cluster",
            ManageMembers,
            cluster::resume,
        ),
        route(
            POST,
            "/cluster/confirm-time",
            "Confirm time",
            ManageMembers,
            cluster::confirm_time,
        ),
        route(
            POST,
            "/cluster/finalize-upgrade",
            "Finalize upgrade",
            FinalizeUpgrade,
            cluster::finalize_upgrade,
        ),
        route(
            POST,
            "/cluster/transfer-leadership",
            "Transfer leadership",
            ManageMembers,
            cluster::transfer,
        ),
        route(
            POST,
            "/cluster/members",
            "Add member",
            CreateJoinTokens,
            cluster::add,
        ),
        route(
            POST,
            "/cluster/keys",
            "Get member keys",
            Public,
            cluster::keys,
        ),
        route(
            DELETE,
            "/cluster/members/{member}",
            "Remove member",
            ManageMembers,
            cluster::remove,
        ),
        route(
            POST,
            "/cluster/members/{member}/addresses",
            "Update member",
            ManageMembers,
            cluster::change_address,
        ),
        route(
            POST,
            "/cluster/members/{member}/promote",
            "Promote member",
            ManageMembers,
            cluster::promote,
        ),
        route(
            POST,
            "/cluster/members/{member}/replace",
            "Replace member",
            ManageMembers,
            cluster::replace,
        ),
        route(GET, "/openapi.json", "Get OpenAPI document", Read, openapi).scope_aware(),
    ]
}

fn session() -> Vec<Endpoint> {
    vec![
        route(GET, "/session", "Get session", Read, session::show).scope_aware(),
        route(POST, "/session", "Log in", Public, session::log_in),
        route(
            DELETE,
            "/session",
            "Log out",
            ManageOwnAccount,
            session::log_out,
        )
        .scope_aware(),
        route(
            POST,
            "/session/link",
            "Log in with link",
            Public,
            session::log_in_with_link,
        ),
        route(
            POST,
            "/session/password",
            "Change password",
            ManageOwnAccount,
            session::change_password,
        )
        .scope_aware(),
        route(GET, "/login", "Get login options", Public, sso::options),
        route(
            GET,
            "/login/oidc",
            "Start single sign-on",
            Public,
            sso::start,
        ),
        route(
            GET,
            "/login/oidc/callback",
            "Finish single sign-on",
            Public,
            sso::finish,
        )
        .stable(),
    ]
}

fn users() -> Vec<Endpoint> {
    vec![
        route(GET, "/users", "List users", ManageUsers, users::list),
        route(POST, "/users", "Add user", ManageUsers, users::add),
        route(
            PATCH,
            "/users/{name}",
            "Update user",
            ManageUsers,
            users::update,
        ),
        route(
            DELETE,
            "/users/{name}",
            "Delete user",
            ManageUsers,
            users::remove,
        ),
        route(
            POST,
            "/users/{name}/reset-password",
            "Reset password",
            ManageUsers,
            users::reset_password,
        ),
        route(
            GET,
            "/tokens",
            "List tokens",
            ManageOwnAccount,
            users::tokens,
        )
        .scope_aware(),
        route(
            POST,
            "/tokens",
            "Create token",
            ManageOwnAccount,
            users::add_token,
        )
        .scope_aware(),
        route(
            DELETE,
            "/tokens/{user}/{name}",
            "Revoke token",
            ManageOwnAccount,
            users::remove_token,
        )
        .scope_aware(),
    ]
}

/// The subset of the Alertmanager API that tools such as `amtool` need.
pub(crate) fn v2() -> Vec<Endpoint> {
    vec![
        Endpoint::compat(GET, "/silences", Read, silences::list),
        Endpoint::compat(POST, "/silences", Silence, silences::set),
        Endpoint::compat(GET, "/silence/{id}", Read, silences::show),
        Endpoint::compat(DELETE, "/silence/{id}", Silence, silences::expire),
    ]
}

/// Returns the OpenAPI document.
async fn openapi() -> Result<Json<Map<String, Value>>, ApiError> {
    Ok(Json(openapi::document(V1, v1())))
}

/// Returns the router for the API, the health probes and the web UI.
pub(crate) fn router(api: &Arc<Api>) -> Router {
    let mut router = action_links::routes();
    for (prefix, endpoints) in [(V1, v1()), (V2, v2())] {
        for endpoint in endpoints {
            let guard = auth::Guard {
                api: api.clone(),
                permission: endpoint.permission,
                is_scope_aware: endpoint.is_scope_aware,
            };
            let authorize = map_request_with_state(guard, auth::authorize);
            let path = format!("{prefix}{}", endpoint.path);
            router = router.route(&path, endpoint.route.route_layer(authorize));
        }
    }

    // A layer applies only to routes added before it, so a quarantined member still serves the
    // probes and the web UI.
    let quarantine_layer = map_request_with_state(api.clone(), readiness::reject_if_quarantined);
    router
        .route_layer(quarantine_layer)
        .route("/healthz", get(status::healthz))
        .route("/readyz", get(status::readyz))
        .method_not_allowed_fallback(no_route)
        .fallback(assets::serve)
        .with_state(api.clone())
}
