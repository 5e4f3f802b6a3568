//! HTTP: the commands as JSON under `/v1`, `/metrics`, and the web page.
//!
//! Fed by the command line, scripts and scrapers. Which request stands for which command is in the commands' files. Answers 200, 400
//! (faults), 401, 403, 404, 405, 409 and 503. Who asks is known from a token, or else from the kernel, which names the users of this machine.
//! Since a browser of such a user carries his name, what a web page in it could send is turned away: another `Host`, a foreign `Origin`, or
//! what a browser itself calls cross-site. Health, readiness and the files of the page are for everybody.
//! A client has a limited time for its whole request, and requests that take long leave room for health and metrics.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Bytes, to_bytes};
use axum::extract::{ConnectInfo, DefaultBodyLimit, Extension, RawPathParams, RawQuery, Request, State};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, Uri, header};
use axum::middleware::{Next, from_fn, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodFilter, get, on, post};
use axum::{Json, Router};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use serde_json::json;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::api::bounded_listener::{BoundedListener, Connection};
use crate::api::connection::ListenSocket;
use crate::api::local_callers::LocalCallers;
use crate::api::{page, shell};
use crate::commands::arguments::{JOB_TEXT_BYTES_MAX, JobText};
use crate::commands::authorization::{Access, AccessScope};
use crate::commands::cluster::snapshot::RESTORE;
use crate::commands::error::{CommandError, CommandErrorKind};
use crate::commands::http_request::{HttpRequest, Route};
use crate::commands::inspect::jobs::Jobs;
use crate::commands::inspect::members::{MemberStanding, Members};
use crate::commands::{Asking, Command, CommandAnswer, CommandRunner, answer, caller_of_token};
use crate::core::access::caller::Caller;
use crate::core::access::role::Role;
use crate::core::error_code::ErrorCode;
use crate::core::fault::Fault;
use crate::core::health::judgement::Attention;
use crate::core::health::summary::JobPhase;
use crate::core::ids::JobName;
use crate::core::snapshot::SNAPSHOT_BYTES_MAX;
use crate::telemetry::metrics::{GaugeGuard, HEALTH_JOBS, JOB_TABLE_JOBS, MEMBERSHIP_PEERS, Metrics};

/// Open connections; one more takes the place of the one that keeps this side waiting longest. Guess: some scrapers, some people, some
/// scripts.
const CONNECTIONS_MAX: usize = 64;
/// Requests being answered; one more is refused for now. Health, readiness and metrics are not counted and so are always answered.
const REQUESTS_MAX: usize = 48;
/// How long a client may take for a whole request, and for taking the answer; also how long an open connection may rest between two
/// requests. Above the 15 s between two scrapes of Prometheus; a guess.
const WAIT_MAX: Duration = Duration::from_secs(30);
/// A body is read before the rights of its sender are checked, so only one at a time may be as large as a snapshot.
static LARGE_BODY: Semaphore = Semaphore::const_new(1);
/// Paths that are answered however busy the peer is.
const VITAL: [&str; 3] = ["/v1/health", "/v1/ready", "/metrics"];

/// Paths that tell everybody whether the process works, and nothing else.
const OPEN: [&str; 2] = ["/v1/health", "/v1/ready"];

const _: () = assert!(REQUESTS_MAX < CONNECTIONS_MAX);
/// Paths of what is done with a job, and with a peer.
const JOB_ACTION: &str = "/v1/jobs/{job}/{action}";
const PEER_ACTION: &str = "/v1/members/{peer}/{action}";
/// Where a connection becomes one with the shell, and the protocol that it asks for then.
pub const SHELL_PATH: &str = "/v1/shell";
/// See [`SHELL_PATH`]. No page of a browser can ask for it.
pub const SHELL_PROTOCOL: &str = "peer-shell";
/// The header with `--reason`, as UTF-8.
pub const REASON_HEADER: &str = "peer-reason";
/// Longest part of a wrong path that an error repeats.
const PATH_CHARS_MAX: usize = 200;
/// How long requests in hand may take once the listener closes; a turn has 5 s.
const CLOSE_MAX: Duration = Duration::from_secs(5);

#[derive(Clone)]
struct Served {
    runner: Arc<dyn CommandRunner>,
    metrics: Metrics,
    gauges: Arc<ClusterGauges>,
    callers: LocalCallers,
    /// What goes on without its request: sessions of the shell, and changes whose client has hung up.
    tasks: TaskTracker,
    stop: CancellationToken,
}

/// The place among the requests being answered; `None` for those that are not counted.
type RequestPlace = Option<Arc<OwnedSemaphorePermit>>;

/// Serves until `stop` is cancelled, then finishes the requests in hand.
///
/// # Errors
/// The listener failed; nothing is served any more.
pub async fn serve(
    listen_socket: ListenSocket,
    callers: LocalCallers,
    runner: Arc<dyn CommandRunner>,
    metrics: Metrics,
    stop: CancellationToken,
) -> io::Result<()> {
    let listener = BoundedListener::new(listen_socket, CONNECTIONS_MAX, WAIT_MAX);
    let (closing, tasks) = (stop.clone(), TaskTracker::new());
    let served = Served {
        runner,
        metrics,
        gauges: Arc::new(ClusterGauges::new()),
        callers,
        tasks: tasks.clone(),
        stop: stop.clone(),
    };
    let service = router(served).into_make_service_with_connect_info::<Connection>();
    let server = axum::serve(listener, service).with_graceful_shutdown(async move { closing.cancelled().await });
    let all_done = async {
        let done = server.await;
        tasks.close();
        tasks.wait().await;
        done
    };
    tokio::select! {
        done = all_done => done,
        () = async { stop.cancelled().await; tokio::time::sleep(CLOSE_MAX).await } => Ok(()),
    }
}

fn router(served: Served) -> Router {
    let mut router = Router::new()
        .route("/v1/health", get(health))
        .route("/v1/ready", get(ready))
        .route("/metrics", get(metrics))
        .route(SHELL_PATH, post(open_shell))
        .route(JOB_ACTION, post(no_such_action))
        .route(PEER_ACTION, post(no_such_action));
    for (route, read) in Command::routes() {
        let handler = move |State(served): State<Served>,
                            Extension(asking): Extension<Asking>,
                            Extension(place): Extension<RequestPlace>,
                            names: RawPathParams,
                            RawQuery(query): RawQuery,
                            body: Bytes| async move {
            let request = HttpRequest {
                route,
                name: names.iter().next().map(|(_, name)| name.to_owned()).unwrap_or_default(),
                query: query.unwrap_or_default(),
                body: body.into(),
            };
            run(&served, asking, place, read(&request)).await
        };
        let method = MethodFilter::try_from(route.method.clone()).expect("routes have standard methods");
        router = router.route(route.path, on(method, handler));
    }
    let whole_requests = from_fn_with_state(Arc::new(Semaphore::new(REQUESTS_MAX)), serve_whole_requests);
    router
        .fallback(no_such_page)
        .method_not_allowed_fallback(no_such_method)
        .layer(DefaultBodyLimit::disable())
        .layer(whole_requests.clone())
        .layer(from_fn_with_state(served.clone(), identify))
        .layer(from_fn(turn_away_foreigners))
        .with_state(served)
        // A link in a chat must open the page, and the page must load before anybody can sign in.
        .merge(page::routes().layer(whole_requests))
}

async fn run(served: &Served, asking: Asking, place: RequestPlace, command: Result<Command, CommandError>) -> Response {
    let answered = match command {
        Ok(command) if command.access().is_change() => {
            // This future ends when the client hangs up. The change would still happen, and must not be missing in the audit.
            let runner = Arc::clone(&served.runner);
            let done = served.tasks.spawn(async move {
                let _place = place;
                answer(&*runner, &asking, command).await
            });
            done.await
                .unwrap_or_else(|error| Err(CommandError::not_ready("this peer", &error.to_string())))
        }
        Ok(command) => answer(&*served.runner, &asking, command).await,
        Err(error) => Err(error),
    };
    match answered {
        Ok(answer) => Json(answer).into_response(),
        Err(error) => refused(&error),
    }
}

async fn health() -> Response {
    Json(json!({ "ok": true, "reason": null })).into_response()
}

async fn ready(State(served): State<Served>) -> Response {
    let readiness = served.runner.readiness();
    let reason = readiness.reason();
    let status = match reason {
        None => StatusCode::OK,
        Some(_) => StatusCode::SERVICE_UNAVAILABLE,
    };
    let body = json!({ "ok": reason.is_none(), "reason": reason, "components": readiness.components() });
    (status, Json(body)).into_response()
}

async fn metrics(State(served): State<Served>, Extension(asking): Extension<Asking>) -> Response {
    let access = Access::to_view(Role::Viewer, AccessScope::Jobs);
    if let Err(error) = access.check(&asking.caller, "metrics") {
        return refused(&error);
    }
    served.gauges.count(&*served.runner).await;
    let text = metrics_for(&asking.caller, served.metrics.render());
    ([(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], text).into_response()
}

/// Leaves out the series of jobs that the caller may not see.
fn metrics_for(caller: &Caller, text: String) -> String {
    if caller.jobs().is_everything() {
        return text;
    }
    let is_seen = |line: &&str| {
        let task = line
            .split_once("{task=\"")
            .and_then(|(_, rest)| rest.split(['"', '/']).next());
        task.is_none_or(|job| caller.covers(&JobName(job.to_owned())))
    };
    text.lines().filter(is_seen).flat_map(|line| [line, "\n"]).collect()
}

/// Makes the connection one with the shell, for `peer shell`: over the socket, and with TLS from elsewhere.
async fn open_shell(
    State(served): State<Served>,
    ConnectInfo(connection): ConnectInfo<Connection>,
    Extension(asking): Extension<Asking>,
    mut request: Request,
) -> Response {
    let wanted = request
        .headers()
        .get(header::UPGRADE)
        .is_some_and(|protocol| protocol == SHELL_PROTOCOL);
    let Some(upgrade) = request.extensions_mut().remove::<OnUpgrade>().filter(|_| wanted) else {
        let expected = format!("`Connection: upgrade` and `Upgrade: {SHELL_PROTOCOL}`");
        return refused(&CommandError::usage(
            "shell",
            "a plain request",
            &expected,
            "use `peer shell`",
        ));
    };
    let peer = shell::ShellPeer {
        runner: Arc::clone(&served.runner),
        callers: served.callers.clone(),
        stop: served.stop.clone(),
    };
    let token = token_of(request.headers());
    served.tasks.spawn(async move {
        // An error means that the client is gone.
        if let Ok(upgraded) = upgrade.await {
            shell::serve_upgraded(TokioIo::new(upgraded), connection, asking.caller, token, peer).await;
        }
    });
    let headers = [(header::CONNECTION, "upgrade"), (header::UPGRADE, SHELL_PROTOCOL)];
    (StatusCode::SWITCHING_PROTOCOLS, headers).into_response()
}

/// How many peers and jobs there are in each state, for `/metrics`. One gauge per state, always all of them, so that the labels are bounded
/// and a state that emptied reads 0.
///
/// They are counted when a scraper asks. Every peer counts the whole cluster as it sees it, so a sum over peers means nothing.
struct ClusterGauges {
    peers: Vec<(MemberStanding, GaugeGuard)>,
    jobs: Vec<(JobPhase, GaugeGuard)>,
    health: [(Attention, GaugeGuard); 3],
}

impl ClusterGauges {
    fn new() -> Self {
        let peers = MemberStanding::ALL.into_iter();
        let jobs = JobPhase::ALL.into_iter();
        Self {
            peers: peers.map(|state| (state, MEMBERSHIP_PEERS.of(state.as_str()))).collect(),
            jobs: jobs.map(|state| (state, JOB_TABLE_JOBS.of(state.as_str()))).collect(),
            health: Attention::NAMED.map(|(attention, name)| (attention, HEALTH_JOBS.of(name))),
        }
    }

    /// Counts. What is refused stays as it was.
    async fn count(&self, runner: &dyn CommandRunner) {
        if let Ok(CommandAnswer::Members(view)) = runner.run(&Caller::this_peer(), Command::Members(Members)).await {
            for (state, gauge) in &self.peers {
                gauge.set(view.members.iter().filter(|member| member.state == *state).count() as f64);
            }
        }
        if let Ok(CommandAnswer::Jobs(view)) = runner.run(&Caller::this_peer(), Command::Jobs(Jobs)).await {
            for (state, gauge) in &self.jobs {
                gauge.set(view.jobs.iter().filter(|job| job.state == *state).count() as f64);
            }
            for (attention, gauge) in &self.health {
                gauge.set(view.jobs.iter().filter(|job| job.health.attention == *attention).count() as f64);
            }
        }
    }
}

async fn no_such_page(request: Request) -> Response {
    let path: String = request.uri().path().chars().take(PATH_CHARS_MAX).collect();
    let mut paths: Vec<String> = VITAL.iter().map(ToString::to_string).collect();
    paths.extend(Command::routes().iter().map(|(route, _)| route.path_with("NAME")));
    paths.sort();
    paths.dedup();
    refused(&CommandError::new(
        CommandErrorKind::Unknown,
        Fault::new(
            ErrorCode::UnknownPath,
            format!("path `{path}`"),
            "nothing there",
            "a path of this version",
            format!("see `peer help`; the paths are {}", paths.join(", ")),
        ),
    ))
}

async fn no_such_method(request: Request) -> Response {
    let what = format!("{} {}", request.method(), request.uri().path());
    let error = CommandError::usage(
        &what,
        "not a method of this path",
        "GET to read, POST to act, DELETE to purge",
        "see `peer help`",
    );
    (StatusCode::METHOD_NOT_ALLOWED, Json(error)).into_response()
}

async fn no_such_action(request: Request) -> Response {
    let path: String = request.uri().path().chars().take(PATH_CHARS_MAX).collect();
    let prefix = if path.starts_with("/v1/jobs") {
        JOB_ACTION
    } else {
        PEER_ACTION
    }
    .replace("{action}", "");
    let routes = Command::routes();
    let actions = routes.iter().filter(|(route, _)| route.method == Method::POST);
    let actions = actions.filter_map(|(route, _)| Some((route, route.path.strip_prefix(prefix.as_str())?)));
    let (routes, actions): (Vec<&Route>, Vec<&str>) = actions.unzip();
    refused(&CommandError::usage(
        &format!("path `{path}`"),
        "no such action",
        &actions.join(", "),
        &routes[0].to_string(),
    ))
}

fn refused(error: &CommandError) -> Response {
    let status = StatusCode::from_u16(error.kind.status()).expect("the kinds name valid statuses");
    let mut response = (status, Json(error)).into_response();
    if error.kind == CommandErrorKind::Unauthenticated {
        response
            .headers_mut()
            .insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
    }
    response
}

/// Reads the whole body before anything is done with it: until then the connection is one that is waited for, and may lose its place.
async fn serve_whole_requests(
    State(requests): State<Arc<Semaphore>>,
    ConnectInfo(connection): ConnectInfo<Connection>,
    request: Request,
    next: Next,
) -> Response {
    let (mut head, body) = request.into_parts();
    let is_admin = head
        .extensions
        .get::<Asking>()
        .is_some_and(|asking| asking.caller.may(Role::Admin));
    let (bytes_max, _turn) = match is_admin && head.uri.path() == RESTORE.path {
        true => (SNAPSHOT_BYTES_MAX, Some(LARGE_BODY.acquire().await)),
        false => (JOB_TEXT_BYTES_MAX, None),
    };
    let body = match to_bytes(body, bytes_max).await {
        Ok(body) => body,
        Err(error) => {
            let found = format!("it cannot be read: {error}");
            return refused(&JobText::unfit("body", found));
        }
    };
    let is_vital = VITAL.contains(&head.uri.path());
    let place = (!is_vital).then(|| requests.try_acquire_owned()).transpose();
    let Ok(place) = place else {
        let found = format!("{REQUESTS_MAX} requests are being answered");
        return refused(&CommandError::not_ready("this peer", &found));
    };
    let place: RequestPlace = place.map(Arc::new);
    head.extensions.insert(place);
    let _serving = connection.place().serve();
    next.run(Request::from_parts(head, body.into())).await
}

/// Finds out who asks. A token counts alone, whoever shows it.
async fn identify(
    State(served): State<Served>,
    ConnectInfo(connection): ConnectInfo<Connection>,
    mut request: Request,
    next: Next,
) -> Response {
    let caller = match token_of(request.headers()) {
        // Also with a token: a load balancer that sends one must not take the peer for broken when it expires.
        _ if OPEN.contains(&request.uri().path()) => Caller::unknown(""),
        Some(token) => match caller_of_token(&*served.runner, &token, connection.origin()).await {
            Ok(caller) => caller,
            Err(refusal) => return refused(&refusal),
        },
        None => connection.caller(&served.callers).await,
    };
    let reason = request.headers().get(REASON_HEADER);
    let reason = reason.map_or_else(String::new, |text| String::from_utf8_lossy(text.as_bytes()).into_owned());
    request.extensions_mut().insert(Asking { caller, reason });
    next.run(request).await
}

/// What stands behind `Bearer`; `None` if the request shows no token.
fn token_of(headers: &HeaderMap) -> Option<String> {
    let (scheme, token) = headers.get(header::AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim().to_owned())
}

async fn turn_away_foreigners(ConnectInfo(connection): ConnectInfo<Connection>, request: Request, next: Next) -> Response {
    let is_tls = connection.origin().is_tls();
    // A name may lead a browser here that a page made it ask for. That gains nothing where neither the machine nor the browser says who asks.
    let is_any_name_fine = token_of(request.headers()).is_some() || !connection.origin().is_local();
    match foreign(request.uri(), request.headers(), is_tls, is_any_name_fine) {
        None => next.run(request).await,
        Some(found) => {
            let fix = "ask by address, for example http://127.0.0.1:7422, and not from a page of another site";
            let fault = Fault::new(
                ErrorCode::ForeignRequest,
                "request",
                found,
                "a request to this peer by its address or as localhost",
                fix,
            );
            refused(&CommandError::invalid(fault))
        }
    }
}

/// Returns what is foreign about a request: a host that is a name other than localhost (a name that an attacker's DNS may
/// point here), in whichever place it is written; an `Origin` that is not this very address; or a browser's own statement that another site
/// made it send this, which also covers images and links, that have no `Origin`.
fn foreign(uri: &Uri, headers: &HeaderMap, is_tls: bool, is_any_name_fine: bool) -> Option<String> {
    let text = |value: &HeaderValue| value.to_str().unwrap_or("").to_owned();
    let written = uri.authority().map(|authority| authority.as_str().to_owned());
    let hosts: Vec<String> = headers.get_all(header::HOST).iter().map(text).chain(written).collect();
    if let Some(host) = hosts.iter().find(|host| !is_any_name_fine && !is_local_name(host)) {
        return Some(format!("host `{host}`"));
    }
    let site = headers.get("sec-fetch-site").map(text);
    if let Some(site) = site.filter(|site| site != "none" && site != "same-origin") {
        return Some(format!("a browser that acts for another page (`Sec-Fetch-Site: {site}`)"));
    }
    let host = hosts.first().map_or("localhost", String::as_str);
    let origin = headers.get(header::ORIGIN)?.to_str().unwrap_or("");
    let scheme = if is_tls { "https://" } else { "http://" };
    (origin.strip_prefix(scheme) != Some(host)).then(|| format!("origin `{origin}`"))
}

fn is_local_name(host: &str) -> bool {
    let name = match host.rsplit_once(':') {
        Some((name, port)) if port.chars().all(|c| c.is_ascii_digit()) => name,
        _ => host,
    };
    let bare = name.trim_start_matches('[').trim_end_matches(']');
    bare.eq_ignore_ascii_case("localhost") || bare.parse::<IpAddr>().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::access::job_pattern::JobPattern;

    const FETCH_SITE: header::HeaderName = header::HeaderName::from_static("sec-fetch-site");

    fn foreign(uri: &Uri, headers: &HeaderMap) -> Option<String> {
        super::foreign(uri, headers, false, false)
    }

    #[test]
    fn a_name_is_fine_where_it_proves_nothing_and_a_foreign_page_never_is() {
        let path = Uri::from_static("/v1/jobs");
        let by_name = [(header::HOST, "db7:7422"), (header::ORIGIN, "https://db7:7422")];
        assert_eq!(super::foreign(&path, &headers(&by_name), true, true), None);
        assert!(super::foreign(&path, &headers(&by_name), true, false).is_some());
        let page = [(header::HOST, "db7:7422"), (header::ORIGIN, "https://evil.example")];
        assert!(super::foreign(&path, &headers(&page), true, true).is_some());
    }

    #[test]
    fn a_token_for_some_jobs_gets_the_metrics_of_these() {
        let text = "# TYPE peer_x counter\npeer_x{task=\"shop-1/sink\"} 1\npeer_x{task=\"orders/sink\"} 2\npeer_jobs{state=\"done\"} 3\n";
        let jobs = JobPattern::parse("shop-*").expect("a pattern");
        let caller = Caller::token("ci", Role::Viewer, jobs, "");
        let seen = metrics_for(&caller, text.to_owned());
        assert!(
            seen.contains("shop-1") && seen.contains("peer_jobs") && !seen.contains("orders"),
            "{seen}"
        );
    }

    fn headers(pairs: &[(header::HeaderName, &str)]) -> HeaderMap {
        pairs
            .iter()
            .map(|(name, value)| (name.clone(), value.parse().expect("a header value")))
            .collect()
    }

    #[test]
    fn addresses_and_localhost_are_let_in() {
        let path = Uri::from_static("/v1/jobs");
        for host in ["127.0.0.1:7422", "[::1]:7422", "localhost:7422", "10.0.0.7", "LOCALHOST"] {
            assert_eq!(foreign(&path, &headers(&[(header::HOST, host)])), None, "{host}");
        }
        let own_page = [(header::HOST, "127.0.0.1:7422"), (header::ORIGIN, "http://127.0.0.1:7422")];
        assert_eq!(foreign(&path, &headers(&own_page)), None);
        let typed = [(header::HOST, "127.0.0.1:7422"), (FETCH_SITE, "none")];
        assert_eq!(foreign(&path, &headers(&typed)), None);
    }

    #[test]
    fn a_page_of_another_site_is_turned_away() {
        let path = Uri::from_static("/v1/jobs");
        assert!(foreign(&path, &headers(&[(header::HOST, "evil.example:7422")])).is_some());
        assert!(foreign(&Uri::from_static("http://evil.example:7422/v1/jobs"), &HeaderMap::new()).is_some());
        for site in ["cross-site", "same-site"] {
            let image = [(header::HOST, "127.0.0.1:7422"), (FETCH_SITE, site)];
            assert!(foreign(&path, &headers(&image)).is_some(), "{site}");
        }
        let mut two = headers(&[(header::HOST, "127.0.0.1:7422")]);
        two.append(header::HOST, HeaderValue::from_static("evil.example"));
        assert!(foreign(&path, &two).is_some(), "two hosts");
        for origin in [
            "http://evil.example",
            "null",
            "https://127.0.0.1:7422",
            "http://127.0.0.1:8000",
        ] {
            let pairs = [(header::HOST, "127.0.0.1:7422"), (header::ORIGIN, origin)];
            assert!(foreign(&path, &headers(&pairs)).is_some(), "{origin}");
        }
    }
}
