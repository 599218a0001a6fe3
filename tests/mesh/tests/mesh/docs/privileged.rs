//! The commands that change a host or use fixed addresses. They run in namespaces, which need root.

use super::coverage::marked_commands;
use super::terminal::{Terminal, has_programs};
use causeway_test_mesh::{Hosts, SOON, binary, skip, wait_for};
use rustix::process::Signal;

/// Hides the parts of the file system that an installation writes to. The new `/etc` has users
/// and groups, but nothing of Causeway.
const FRESH_HOST: &str = "mkdir -p etc usr/bin var/causeway/.config/causeway
cp /etc/passwd /etc/group etc
cp -r contexts var/causeway/.config/causeway
mount --bind etc /etc
mount --bind var /var/lib
EDITOR=true";

/// Moves this thread, and the processes that it starts, into an empty network namespace. Returns
/// `None` if `test` is skipped.
fn isolate(test: &str, programs: &[&str]) -> Option<Hosts> {
    let hosts = Hosts::new(&["host"]).map_err(|why| skip(&format!("docs::{test}"), &why)).ok()?;
    hosts.enter("host");
    has_programs(test, programs).then_some(hosts)
}

#[test]
fn demo() {
    let Some(_hosts) = isolate("demo", &[]) else { return };
    let Some(mut terminal) = Terminal::open("demo") else { return };
    let [command] = &marked_commands("README.md", "demo")[..] else { panic!("not one command") };
    // Cargo would run the binary under test.
    terminal.start(&command.text.replace("cargo run --", "exec causeway"));
    let demo = terminal.job("demo");
    let (url, _) = wait_for(3 * SOON, "the demo suggests a curl command", || {
        demo.assert_running();
        let log = demo.log();
        let mut words = log.split_once("curl ")?.1.split_whitespace();
        words.find(|word| word.starts_with("http://")).map(str::to_owned)
    });
    let curl = std::process::Command::new("curl").args(["-fsS", &url]).output().unwrap();
    assert!(curl.status.success(), "{curl:?}");
    demo.signal(Signal::INT);
    assert!(demo.wait_exit(SOON).success(), "{}", demo.tail());
}

#[test]
fn firewall() {
    let Some(_hosts) = isolate("firewall", &["nft"]) else { return };
    let Some(mut terminal) = Terminal::open("firewall") else { return };
    for command in marked_commands("docs/firewall.md", "nftables") {
        terminal.run(&command);
    }
    let rules = terminal.execute("nft list ruleset");
    assert!(rules.contains("udp dport 7443 accept") && rules.contains("notrack"), "{rules}");
}

#[test]
fn capture_and_dns() {
    let Some(hosts) = isolate("capture_and_dns", &["nft", "setpriv"]) else { return };
    // DNS queries are only captured if there is a route to the machine's name server.
    hosts.ip("host", "address add 192.0.2.1/32 dev lo").unwrap();
    hosts.ip("host", "route add default dev lo src 192.0.2.1").unwrap();
    let Some(mut terminal) = Terminal::after_getting_started("capture_and_dns") else { return };
    for command in marked_commands("docs/capture-and-dns.md", "redirect") {
        terminal.run(&command);
    }
    assert_eq!(terminal.execute("nft list ruleset"), "");
}

#[test]
fn install() {
    let programs = ["unshare", "systemd-sysusers", "systemd-tmpfiles"];
    let Some(_hosts) = isolate("install", &programs) else { return };
    let Some(mut terminal) = Terminal::open("install") else { return };
    let _cluster = terminal.mesh.cluster("iad").start();
    terminal.execute("causeway token create --account web --service payments.shop:80 > web.token");
    terminal
        .execute(&format!("mkdir -p target/dist && ln -s '{}' target/dist", binary().display()));

    let commands = marked_commands("docs/install.md", "host");
    // `/usr` cannot be hidden, because it has the programs that the commands use.
    let steps: Vec<String> =
        commands.iter().map(|command| command.text.replace(" /usr/", " usr/")).collect();
    let list = "stat -c '%a %U %G %n' /etc/causeway/* > modes";
    terminal.write("install.sh", &[FRESH_HOST, &steps.join("\n"), list].join("\n"));
    terminal.execute("unshare --mount sh -e install.sh");

    assert_eq!(
        terminal.execute("cat modes").lines().collect::<Vec<_>>(),
        [
            "640 root causeway /etc/causeway/gateway.toml",
            "640 root causeway-sidecar /etc/causeway/sidecar-web.token",
            "640 root causeway-sidecar /etc/causeway/sidecar-web.toml",
        ]
    );
    assert!(terminal.mesh.path("usr/local/share/man/man1/causeway.1").exists());
}
