//! Runs the binary as the manifests in `deploy/kubernetes` describe it.
//!
//! The test does the kubelet's work. Each pod gets a loopback address of its own, and a folder that
//! stands for its root. The arguments, variables, settings, user, file modes, ports and probe paths come
//! from the manifests.

use std::fs::{self, File, Permissions};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::{PermissionsExt, chown, symlink};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use meshwork_test_support::postgres::Server;
use meshwork_test_support::program::{meshwork, meshwork_path};
use meshwork_test_support::wait::eventually;
use meshwork_test_support::web::ask;
use meshwork_test_support::{skip, workspace};
use rustix::process::{Pid, Signal, geteuid, kill_process};
use serde_json::{Value, json};

const NAMESPACE: &str = "shop";

fn output(command: &mut Command) -> String {
    let output = command.output().unwrap_or_else(|e| panic!("{command:?}: {e}"));
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_else(|| panic!("{value} is not text"))
}

fn items(value: &Value) -> &[Value] {
    value.as_array().unwrap()
}

fn number(value: &Value) -> u32 {
    value.as_u64().unwrap().try_into().unwrap()
}

fn named<'a>(list: &'a Value, name: &Value) -> &'a Value {
    items(list).iter().find(|it| it["name"] == *name).unwrap_or_else(|| panic!("no {name}"))
}

/// Returns the objects of a kustomization (`-k`) or a file (`-f`).
fn render(flag: &str, path: &str) -> Vec<Value> {
    let unpacked = workspace().join("target/tools/usr/bin/kubectl");
    let mut kubectl = Command::new(if unpacked.exists() { unpacked } else { "kubectl".into() });
    // The annotation is irrelevant: `annotate --local` makes kubectl convert manifests to JSON
    // without a cluster.
    kubectl.args(["annotate", "--local", "--output=json", "rendered=true", flag]);
    let json = output(kubectl.arg(workspace().join(path)).env("KUBECONFIG", "/dev/null"));
    serde_json::Deserializer::from_str(&json).into_iter().map(Result::unwrap).collect()
}

struct Cluster {
    objects: Vec<Value>,
    addresses: [Ipv4Addr; 2],
    folder: tempfile::TempDir,
}

impl Cluster {
    /// Applies the manifests, and creates the Secret as their README does.
    fn new(database: &Server) -> Self {
        let mut objects = render("-k", "deploy/kubernetes");
        objects.extend(render("-f", "deploy/kubernetes/pod-monitor.yaml"));
        let key = || output(meshwork().arg("keygen")).trim_end().to_owned();
        objects.push(json!({
            "kind": "Secret",
            "metadata": { "name": "meshwork" },
            "data": {
                "mesh.key": key(),
                "operator.token": key(),
                "read.token": key(),
                "database.url": database.tcp_url("postgres"),
                "database.password": "unused",
            },
        }));
        let folder = tempfile::tempdir().unwrap();
        fs::set_permissions(&folder, Permissions::from_mode(0o755)).unwrap();
        // Copy the binary, because the pods' user may have no access to the build folder.
        output(Command::new("install").arg(meshwork_path()).arg(folder.path()));
        let (b, c) = (fastrand::u8(1..), fastrand::u8(..));
        Self { objects, addresses: [1, 2].map(|d| Ipv4Addr::new(127, b, c, d)), folder }
    }

    fn object(&self, kind: &str, name: &str) -> &Value {
        let is_it = |it: &&Value| it["kind"] == kind && it["metadata"]["name"] == name;
        self.objects.iter().find(is_it).unwrap_or_else(|| panic!("no {kind} {name}"))
    }

    fn template(&self) -> &Value {
        &self.object("Deployment", "meshwork")["spec"]["template"]
    }

    fn container(&self) -> &Value {
        &self.template()["spec"]["containers"][0]
    }

    fn port(&self, name: &Value) -> u16 {
        number(&named(&self.container()["ports"], name)["containerPort"]).try_into().unwrap()
    }

    fn secret(&self, reference: &Value) -> &str {
        text(&self.object("Secret", text(&reference["name"]))["data"][text(&reference["key"])])
    }

    /// Replaces the name of the headless service with the addresses to which it would resolve.
    fn resolve(&self, settings: &str) -> String {
        let service = &self.object("Service", "meshwork-peers")["spec"];
        assert!(service["clusterIP"] == "None" && service["publishNotReadyAddresses"] == true);
        let port = self.port(&service["ports"][0]["targetPort"]);
        let seeds = self.addresses.map(|address| format!("\"{address}:{port}\""));
        settings.replace(&format!("\"meshwork-peers:{port}\""), &seeds.join(", "))
    }
}

/// A simulated pod, whose process is killed on drop.
struct Pod<'a> {
    cluster: &'a Cluster,
    name: String,
    address: Ipv4Addr,
    root: PathBuf,
    process: Option<Child>,
}

impl<'a> Pod<'a> {
    fn start(cluster: &'a Cluster, index: usize) -> Self {
        let name = format!("meshwork-5d9c7b6f48-x7k2{index}");
        let root = cluster.folder.path().join(index.to_string());
        let mut pod =
            Self { cluster, name, address: cluster.addresses[index], root, process: None };
        for mount in items(&cluster.container()["volumeMounts"]) {
            let volume = named(&cluster.template()["spec"]["volumes"], &mount["name"]);
            pod.mount(volume, &pod.root.join(&text(&mount["mountPath"])[1..]));
        }
        let args: Vec<_> = items(&cluster.container()["args"]).iter().map(text).collect();
        let log = File::create(pod.root.join("log")).unwrap();
        pod.process = Some(pod.command(&args).stdout(Stdio::null()).stderr(log).spawn().unwrap());
        pod
    }

    /// Lays out a volume as the kubelet does: root owns the files, `fsGroup` may read them, and each is
    /// reached through two symbolic links.
    fn mount(&self, volume: &Value, path: &Path) {
        let group = number(&self.cluster.template()["spec"]["securityContext"]["fsGroup"]);
        let own = |path: &Path, mode| {
            chown(path, Some(0), Some(group)).unwrap();
            fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
        };
        fs::create_dir_all(path).unwrap();
        for folder in path.ancestors().take_while(|it| it.starts_with(&self.root)) {
            own(folder, 0o2755);
        }
        let (source, object) = match (volume.get("secret"), volume.get("configMap")) {
            (Some(it), _) => (it, self.cluster.object("Secret", text(&it["secretName"]))),
            (_, Some(it)) => (it, self.cluster.object("ConfigMap", text(&it["name"]))),
            _ => return own(path, 0o2777),
        };
        fs::create_dir(path.join("..1")).unwrap();
        own(&path.join("..1"), 0o2755);
        symlink("..1", path.join("..data")).unwrap();
        for (name, content) in object["data"].as_object().unwrap() {
            let file = path.join("..1").join(name);
            fs::write(&file, self.localize(&self.cluster.resolve(text(content)))).unwrap();
            own(&file, source.get("defaultMode").map_or(0o644, number) | 0o440);
            symlink(format!("..data/{name}"), path.join(name)).unwrap();
        }
    }

    /// Moves paths into the pod's folder, and keeps its listeners on loopback.
    fn localize(&self, text: &str) -> String {
        text.replace("/etc/meshwork", &format!("{}/etc/meshwork", self.root.display()))
            .replace("=0.0.0.0:", &format!("={}:", self.address))
    }

    fn value(&self, variable: &Value) -> String {
        let source = &variable["valueFrom"];
        match source["fieldRef"]["fieldPath"].as_str() {
            Some("status.podIP") => self.address.to_string(),
            Some("metadata.name") => self.name.clone(),
            Some("metadata.namespace") => NAMESPACE.into(),
            Some(other) => panic!("unknown field {other}"),
            None if source.is_null() => self.localize(text(&variable["value"])),
            None => self.cluster.secret(&source["secretKeyRef"]).into(),
        }
    }

    /// Returns a command that runs the binary in the container.
    fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(self.cluster.folder.path().join("meshwork"));
        let mut args: Vec<_> = args.iter().map(|arg| self.localize(arg)).collect();
        command.env_clear().env("TMPDIR", self.root.join("tmp")).current_dir(&self.root);
        for variable in items(&self.cluster.container()["env"]) {
            let (name, value) = (text(&variable["name"]), self.value(variable));
            for arg in &mut args {
                *arg = arg.replace(&format!("$({name})"), &value);
            }
            command.env(name, value);
        }
        let context = &self.cluster.template()["spec"]["securityContext"];
        command.args(args).uid(number(&context["runAsUser"])).gid(number(&context["runAsGroup"]));
        command
    }

    /// Sends a request to a named port. `host` defaults to the pod's address, as for probes and scrapes.
    async fn request(
        &self,
        port: &Value,
        line: &str,
        host: Option<&str>,
        token: &str,
    ) -> (u16, String) {
        let to = SocketAddr::from((self.address, self.cluster.port(port)));
        if tokio::net::TcpStream::connect(to).await.is_err() {
            return (0, String::new());
        }
        let host = host.map_or_else(|| to.to_string(), |host| format!("{host}:{}", to.port()));
        let (host, bearer) = (format!("Host: {host}"), format!("Authorization: Bearer {token}"));
        ask(to, line, &[host.as_str(), bearer.as_str()][..if token.is_empty() { 1 } else { 2 }])
            .await
    }

    async fn passes(&self, probe: &str) -> bool {
        let probe = &self.cluster.container()[probe]["httpGet"];
        self.request(&probe["port"], &format!("GET {}", text(&probe["path"])), None, "").await.0
            == 200
    }
}

impl Drop for Pod<'_> {
    fn drop(&mut self) {
        if let Some(process) = &mut self.process {
            // The process may have exited already.
            let _ = process.kill();
            let _ = process.wait();
        }
        // The test harness shows this only if the test fails.
        println!("{}", fs::read_to_string(self.root.join("log")).unwrap_or_default());
    }
}

#[test_macros::actix]
async fn pods_form_a_mesh_and_answer_their_probes_and_scrapes() {
    if !geteuid().is_root() {
        return skip("only root can run a node as the pods' user");
    }
    let database = Server::start(false);
    let cluster = Cluster::new(&database);
    let first = Pod::start(&cluster, 0);
    eventually("the first pod has started", async || first.passes("startupProbe").await).await;
    assert!(first.passes("livenessProbe").await);
    eventually("it is ready without a peer", async || first.passes("readinessProbe").await).await;
    let mut second = Pod::start(&cluster, 1);
    for pod in [&first, &second] {
        eventually("the pod is ready", async || pod.passes("readinessProbe").await).await;
    }

    // Run commands as an operator would with `kubectl exec`.
    let status = || output(&mut first.command(&["status"]));
    eventually("the pods are linked", async || status().contains(&second.name)).await;
    output(&mut first.command(&["reload"]));
    output(&mut first.command(&["queues"]));

    assert_is_scraped(&first).await;
    assert_grace_period_covers_the_drain(&first);

    let process = second.process.as_mut().unwrap();
    kill_process(Pid::from_child(process), Signal::TERM).unwrap();
    assert!(process.wait().unwrap().success());

    database.stop(true);
    eventually("the pod is not ready", async || !first.passes("readinessProbe").await).await;
    assert!(first.passes("livenessProbe").await);
}

async fn assert_is_scraped(pod: &Pod<'_>) {
    let endpoint = &pod.cluster.object("PodMonitor", "meshwork")["spec"]["podMetricsEndpoints"][0];
    let (port, scrape) = (&endpoint["port"], format!("GET {}", text(&endpoint["path"])));
    let token = pod.cluster.secret(&endpoint["authorization"]["credentials"]);
    let (status, metrics) = pod.request(port, &scrape, None, token).await;
    assert!(status == 200 && metrics.contains("\nmeshwork_members{"), "{status}: {metrics}");
    assert_eq!(pod.request(port, &scrape, None, "").await.0, 401);
    let pause = "POST /api/v1/queues/mail/pause";
    assert_eq!(pod.request(port, pause, None, token).await.0, 403, "the token only reads");

    let port = &pod.cluster.object("Service", "meshwork")["spec"]["ports"][0]["targetPort"];
    for (host, status) in [
        ("meshwork", 200),
        ("meshwork.shop", 200),
        ("meshwork.shop.svc", 200),
        ("meshwork.shop.svc.cluster.local", 200),
        ("meshwork.other", 421),
    ] {
        assert_eq!(pod.request(port, &scrape, Some(host), token).await.0, status, "{host}");
    }
}

fn assert_grace_period_covers_the_drain(pod: &Pod<'_>) {
    let container = pod.cluster.container();
    let args: Vec<_> =
        items(&container["args"]).iter().map(text).chain(["--print-config"]).collect();
    let settings = output(&mut pod.command(&args));
    let limit = settings.lines().find_map(|line| line.strip_prefix("drain_limit = \""));
    let limit: u32 = limit.unwrap().trim_end_matches("s\"").parse().expect("it is in seconds");
    let sleep: u32 =
        text(&container["lifecycle"]["preStop"]["exec"]["command"][1]).parse().unwrap();
    let grace = number(&pod.cluster.template()["spec"]["terminationGracePeriodSeconds"]);
    assert_eq!(grace, sleep + limit + 30);
}
