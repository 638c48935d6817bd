//! `gaggle dashboard`: serves the dashboard on loopback with the kubeconfig's credentials, and opens a browser.

use super::{Place, say};
use anyhow::Context;
use axum::extract::Request;
use axum::http::{StatusCode, Version};
use axum::response::{IntoResponse, Response};
use axum::{Json, Router};
use gaggle_client_base::connection::{Connection, JSON, RequestError};
use gaggle_client_base::platform;
use gaggle_dashboard::loopback::{Server, User, refusal};
use std::env::var_os;

/// Show the cluster in a browser
///
/// Serves the dashboard on 127.0.0.1 until Ctrl-C. The link signs in with the rights of the kubeconfig.
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment, after_help = EXAMPLES)]
pub struct DashboardArgs {
    /// The port on 127.0.0.1 [default: a free one]
    #[arg(long, value_name = "PORT")]
    port: Option<u16>,
    /// Only print the link
    #[arg(long)]
    no_open: bool,
}

const EXAMPLES: &str = "\
Examples:
  sudo gaggle dashboard
  gaggle dashboard --kubeconfig ann.kubeconfig     with Ann's rights, from any computer

The browser is $BROWSER, or the desktop's default.";

pub(crate) async fn run(place: &Place, args: DashboardArgs) -> anyhow::Result<()> {
    let connection = Connection::open(place).await?;
    // A stopped daemon or an expired token is better reported here than in the browser.
    connection.get("/api", JSON).await?;
    let namespace = connection.namespace().to_owned();
    let api = Router::new().fallback(move |request| forward(connection.clone(), request));
    let uid = platform::login_uid();
    let port = args.port.unwrap_or(0);
    let server = Server::bind(port, User { api, namespace, uid }).await.with_context(|| {
        format!("cannot listen on 127.0.0.1:{port}; choose another --port, or leave it out")
    })?;
    platform::make_stdout_private()?;
    say(&server.link());
    eprintln!("Anyone on this computer who has the link has your permissions. Ctrl-C ends the dashboard.");
    if var_os("SSH_CONNECTION").is_some() {
        eprintln!(
            "To open it on your own computer, run there: ssh -L {0}:127.0.0.1:{0} THIS-HOST",
            server.port()
        );
    }
    if let Some(browser) = platform::browser().filter(|_| !args.no_open) {
        tokio::spawn(open_browser(browser, server.launch_link()));
    }
    Ok(server.serve().await?)
}

async fn forward(connection: Connection, mut request: Request) -> Response {
    *request.version_mut() = Version::HTTP_11;
    match connection.send(request).await {
        Ok(response) => response,
        Err(RequestError::Refused(status)) => {
            (StatusCode::from_u16(status.code).unwrap_or(StatusCode::BAD_GATEWAY), Json(status))
                .into_response()
        }
        Err(error) => refusal(StatusCode::BAD_GATEWAY, &error.to_string()),
    }
}

async fn open_browser(mut browser: tokio::process::Command, link: String) {
    let why = match browser.arg(link).status().await {
        Ok(status) if status.success() => return,
        Ok(status) => status.to_string(),
        Err(error) => error.to_string(),
    };
    let program = browser.as_std().get_program();
    eprintln!("{} did not open a browser ({why}): open the link yourself.", program.display());
}
