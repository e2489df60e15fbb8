//! Runs the shop against a PostgreSQL server, and kills it in the middle of an order.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};

use meshwork_test_support::postgres::Server;
use meshwork_test_support::wait::until;

fn shop(server: &Server, args: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_shop"));
    command.args(args).env("DATABASE_URL", server.tcp_url("postgres"));
    command
}

/// A running service, which is killed when it is dropped.
struct Service {
    process: Child,
    address: String,
}

impl Service {
    fn start(server: &Server) -> Self {
        let mut serve = shop(server, &["serve", "127.0.0.1:0"]);
        let mut process = serve.stdout(Stdio::piped()).spawn().unwrap();
        let mut line = String::new();
        BufReader::new(process.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
        Self { process, address: line.trim().trim_start_matches("listening on ").into() }
    }

    /// Places an order, and returns the status code.
    fn order(&self, tenant: &str, products: &str) -> String {
        let mut stream = TcpStream::connect(&self.address).unwrap();
        let headers = "Host: shop\r\nConnection: close\r\nContent-Type: application/json";
        let body = format!("Content-Length: {}\r\n\r\n{products}", products.len());
        write!(stream, "POST /{tenant}/orders HTTP/1.1\r\n{headers}\r\n{body}").unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        response.split(' ').nth(1).unwrap().into()
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        self.process.kill().and_then(|()| self.process.wait()).unwrap();
    }
}

#[test]
fn an_order_is_charged_once_and_shipped_across_a_crash() {
    let server = Server::start(false);
    let ask = |sql: &str| server.ask("postgres", sql).trim().to_owned();
    let service = Service::start(&server);
    assert_eq!(service.order("globex", r#"["unicorn"]"#), "400");
    assert_eq!(service.order("acme", r#"["kettle", "mug"]"#), "200");
    until("the order is charged", || ask("SELECT count(*) FROM payments") == "1");
    drop(service);

    let _service = Service::start(&server);
    until("the order is shipped", || ask("SELECT count(*) FROM orders WHERE shipped") == "1");
    let revenue = shop(&server, &["revenue"]).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&revenue.stdout), "3100 cents\n");

    // A job from another language gets the queue that its handler was registered with.
    ask(r#"SELECT meshwork.enqueue_json('{"handler": "pack", "arguments": {"product": "mug"}}')"#);
    let jobs = "SELECT string_agg(concat_ws('/', tenant, queue, handler), ' ' ORDER BY tenant, handler) \
                FROM meshwork.job WHERE handler <> 'revenue'";
    let expected = "acme/default/fulfil acme/warehouse/pack acme/warehouse/pack acme/default/ship \
                    default/warehouse/pack";
    assert_eq!(ask(jobs), expected);
    assert!(ask("SELECT key FROM meshwork.schedules").contains("nightly-revenue"));
}
