//! Commands suggest the closest match for a misspelled name, on standard error and in JSON.

#[path = "../../../../cli/tests/support/name_arguments.rs"]
mod arguments;

use arguments::{ARGUMENTS, Argument};
use causeway_test_mesh::{Mesh, Service};

#[test]
fn revoke_suggests_the_closest_name() {
    let mesh = Mesh::new("misspelled-revoke");
    let _iad = mesh.cluster("iad").start();
    mesh.ok(&["token", "create", "--service", "web.shop:80", "--context", "iad"]);
    let ran = mesh.run(&["revoke", "shop/wbe", "--context", "iad"]);
    assert!(ran.stderr.contains("did you mean \"shop/web\"?"), "{ran:?}");
}

#[test]
fn every_command_suggests_the_closest_name() {
    let mesh = Mesh::new("misspelled");
    let (iad, phx) = mesh.pair(1);
    mesh.federate(&[&iad, &phx]);
    let service = Service::http("orders");
    let _orders = mesh.sidecar(&iad, "orders").serve("orders.shop:80", service.addr()).start();
    mesh.ok(&["export", "orders.shop", "--context", iad.name()]);
    mesh.wait_offer(phx.name(), "orders.shop", iad.name(), 1);
    mesh.ok(&["credential", "create", "ana", "--context", iad.name()]);
    for (command, argument, takes) in ARGUMENTS {
        let Argument::Existing { misspelled, meant } = takes else { continue };
        let invited = misspelled.contains("{invitation}");
        let invitation = if invited {
            mesh.ok(&["link", "invite", "--context", phx.name()])
        } else {
            String::new()
        };
        let line = misspelled.replace("{invitation}", invitation.trim());
        let mut args: Vec<&str> = line.split(' ').collect();
        if !args.contains(&"--context") && args[0] != "explain" {
            args.extend(["--context", iad.name()]);
        }
        let ran = mesh.run(&args);
        assert!(
            ran.stderr.contains(meant),
            "{command} {argument}: {line} does not suggest {meant}: {ran:?}"
        );
    }

    // A command that succeeds includes the warning in its JSON output.
    let revoked = mesh.json(&["revoke", "shop/wbe", "--context", iad.name()]);
    assert_eq!(revoked[0]["warnings"][0]["reason"], "name-unknown", "{revoked}");
    let token = ["token", "create", "--service", "orders.shop:80", "--context", phx.name()];
    let told = mesh.run(&token).stderr;
    assert!(
        told.contains("warning: service orders.shop is not local but imported from iad"),
        "{told}"
    );
    let created = mesh.json(&token);
    // The first token created the service in phx, so there is no warning.
    assert!(created["token"].is_string() && created.get("warnings").is_none(), "{created}");
}
