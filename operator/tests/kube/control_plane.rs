//! Starts etcd, the API server and the controllers that the operator relies on.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use kube::Client;
use kube::api::{GetParams, Request};
use tls::Authority;

use crate::{has_ipv6, path_in};

/// Timeout for the API server to start, on a busy machine.
const START_TIMEOUT: Duration = Duration::from_secs(300);
/// Access tokens, valid only for this control plane: for the administrator, and for the operator's
/// service account, which has the rights that `k8s/operator.yaml` gives it.
const TOKENS: &str = "\
administrator,admin,admin,system:masters
operator,system:serviceaccount:ringfort-system:ringfort-operator,operator
";

/// The controllers that the operator relies on. No scheduler: the kubelet binds every pod.
const CONTROLLERS: &str = "statefulset-controller,disruption-controller,\
    garbage-collector-controller,persistentvolumeclaim-protection-controller,\
    serviceaccount-controller,namespace-controller,deployment-controller,\
    replicaset-controller,job-controller,cronjob-controller";

/// The control plane. Its processes end with the test's PID namespace.
pub(crate) struct ControlPlane {
    _parts: Vec<Child>,
    pub(crate) client: Client,
}

impl ControlPlane {
    /// Starts it and writes `DIR/kubeconfig` for the administrator and `DIR/operator.kubeconfig`
    /// for the operator.
    pub(crate) async fn start(dir: &Path) -> ControlPlane {
        let [etcd, peer, api] = [(); 3].map(|()| test_support::ports::reserve());
        let etcd_url = format!("http://127.0.0.1:{etcd}");
        let peer_url = format!("http://127.0.0.1:{peer}");
        let etcd = spawn(
            control_plane_program("etcd")
                .arg("--data-dir")
                .arg(dir.join("etcd"))
                .args(["--listen-client-urls", &etcd_url, "--advertise-client-urls", &etcd_url])
                .args(["--listen-peer-urls", &peer_url, "--unsafe-no-fsync"])
                .args(["--initial-advertise-peer-urls", &peer_url])
                .args(["--initial-cluster", &format!("default={peer_url}")]),
            dir,
            "etcd",
        );
        // Signs service account tokens; any key will do.
        let signer = Authority::new("service-accounts").expect("keys can be made");
        let (certificate, key) = (dir.join("signer.crt"), dir.join("signer.key"));
        let tokens = dir.join("tokens.csv");
        let kubeconfig = dir.join("kubeconfig");
        let files = [
            (&tokens, TOKENS.to_owned()),
            (&certificate, signer.certificate().to_owned()),
            (&key, signer.key().to_string()),
            (&kubeconfig, kubeconfig_of(api, "administrator")),
            (&dir.join("operator.kubeconfig"), kubeconfig_of(api, "operator")),
        ];
        for (path, text) in files {
            std::fs::write(path, text).expect("the folder is ours");
        }
        let flag = |name: &str, path: &PathBuf| format!("--{name}={}", path.display());
        let services = if has_ipv6() { "fd88::/112" } else { "10.0.0.0/24" };
        let server = spawn(
            control_plane_program("kube-apiserver")
                .arg(format!("--etcd-servers={etcd_url}"))
                .args(["--bind-address=127.0.0.1", "--endpoint-reconciler-type=none"])
                .arg(format!("--secure-port={api}"))
                .args([
                    flag("cert-dir", &dir.join("certificates")),
                    flag("token-auth-file", &tokens),
                    flag("service-account-key-file", &certificate),
                    flag("service-account-signing-key-file", &key),
                ])
                .arg("--service-account-issuer=https://kubernetes.default.svc")
                .arg(format!("--service-cluster-ip-range={services}"))
                // It finds none by itself, since this network leads nowhere.
                .args(has_ipv6().then_some("--advertise-address=fd77::1"))
                .arg("--authorization-mode=RBAC")
                // As on OpenShift.
                .arg("--enable-admission-plugins=OwnerReferencesPermissionEnforcement"),
            dir,
            "kube-apiserver",
        );
        let client = wait_for_api_server(dir).await;
        let controllers = spawn(
            control_plane_program("kube-controller-manager")
                .arg(flag("kubeconfig", &kubeconfig))
                .arg(flag("service-account-private-key-file", &key))
                .arg(format!("--controllers={CONTROLLERS}"))
                .args(["--leader-elect=false", "--secure-port=0"]),
            dir,
            "kube-controller-manager",
        );
        ControlPlane { _parts: vec![etcd, server, controllers], client }
    }
}

/// A program from the folder `KUBE_TEST_ASSETS`, or else one that is installed.
pub(crate) fn control_plane_program(name: &str) -> Command {
    let given = path_in("KUBE_TEST_ASSETS").join(name);
    Command::new(if given.exists() { given.as_path() } else { Path::new(name) })
}

/// Waits until the API server is ready: the controllers exit if it is not.
async fn wait_for_api_server(dir: &Path) -> Client {
    let deadline = Instant::now() + START_TIMEOUT;
    loop {
        // Reads KUBECONFIG.
        let client = Client::try_default().await.expect("the kubeconfig is ours");
        let request = Request::new("").get("readyz", &GetParams::default());
        let last = match client.request_text(request.expect("is a path")).await {
            Ok(_) => return client,
            Err(error) => error,
        };
        let log = dir.join("kube-apiserver.log");
        assert!(Instant::now() < deadline, "{last}; see {}", log.display());
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

fn kubeconfig_of(port: u16, token: &str) -> String {
    format!(
        "apiVersion: v1\nkind: Config\ncurrent-context: test\n\
         clusters: [{{name: test, cluster: {{server: 'https://127.0.0.1:{port}', \
         insecure-skip-tls-verify: true}}}}]\n\
         users: [{{name: test, user: {{token: {token}}}}}]\n\
         contexts: [{{name: test, context: {{cluster: test, user: test}}}}]\n"
    )
}

/// Starts a process that appends its output to a log file, so that the log of a crashed predecessor
/// is kept.
pub(crate) fn spawn(command: &mut Command, dir: &Path, name: &str) -> Child {
    let log = File::options().create(true).append(true).open(dir.join(format!("{name}.log")));
    let log = log.expect("the folder is ours");
    let errors = log.try_clone().expect("a file can have two handles");
    let spawned = command.stdin(Stdio::null()).stdout(log).stderr(errors).spawn();
    spawned.unwrap_or_else(|error| panic!("cannot start {name}: {error}"))
}
