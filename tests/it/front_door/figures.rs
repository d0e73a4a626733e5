//! Measurements of outages and orders. They print times, and assert none.

mod long {
    use super::super::{FLOATING, holder_but, internet, wait_held};
    use crate::harness::acme::pebble;
    use crate::harness::gateway::{Kind, Site, create, store};
    use crate::harness::name_servers::SERVERS;
    use crate::harness::servers::{command, servers};
    use crate::harness::{
        Follow, Host, Managers, Net, Root, guest_path, require, until, until_value,
    };
    use parking_lot::Mutex;
    use std::io::{Read, Write};
    use std::net::{SocketAddr, TcpStream};
    use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
    use std::time::{Duration, Instant};

    const ROUNDS: usize = 5;
    const OF_KEEPALIVED: &str = "10.77.0.51";
    /// A client gives up after this, so it is also the precision.
    const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(50);

    fn answers(address: SocketAddr) -> Option<()> {
        let mut stream = TcpStream::connect_timeout(&address, ATTEMPT_TIMEOUT).ok()?;
        stream.set_read_timeout(Some(ATTEMPT_TIMEOUT)).ok()?;
        stream
            .write_all(b"GET / HTTP/1.1\r\nHost: shop\r\n\r\n")
            .ok()?;
        let mut line = [0; 12];
        stream.read_exact(&mut line).ok()?;
        (line == *b"HTTP/1.1 301").then_some(())
    }

    /// Returns the longest time without an answer of a gateway at this address, during a fault.
    fn outage(client: &Host, address: &str, fault: impl FnOnce()) -> Duration {
        let (times, is_over) = (Mutex::new(Vec::new()), AtomicBool::new(false));
        let (address, end) = (
            SocketAddr::new(address.parse().unwrap(), 80),
            Instant::now() + Duration::from_secs(120),
        );
        std::thread::scope(|scope| {
            scope.spawn(|| {
                client.enter_thread();
                while !is_over.load(Relaxed) && Instant::now() < end {
                    let time = answers(address).map(|()| Instant::now());
                    times.lock().extend(time);
                    std::thread::sleep(Duration::from_millis(5));
                }
            });
            let wait = |count| until_value("answers", || times.lock().len(), |it| *it >= count);
            wait(10);
            fault();
            let count = times.lock().len();
            wait(count + 100);
            is_over.store(true, Relaxed);
        });
        times
            .into_inner()
            .windows(2)
            .map(|pair| pair[1] - pair[0])
            .max()
            .unwrap()
    }

    fn report(what: &str, round: impl FnMut(usize) -> Duration) {
        let mut times: Vec<_> = (0..ROUNDS).map(round).collect();
        times.sort();
        println!(
            "{what}: median {:.2?}, at most {:.2?}",
            times[ROUNDS / 2],
            times[ROUNDS - 1]
        );
    }

    #[test]
    fn outages_beside_keepalived() {
        require!(Root, servers());
        let net = Net::of(4);
        let mut managers = Managers::with(3, |at| net.node(at, &[]));
        create(
            &managers.nodes[0],
            "web",
            "route=shop",
            &guest_path("hello_http"),
        )
        .ok();
        store(
            &managers.nodes[0],
            "config",
            "wsw-gateway",
            &format!("addresses: [{FLOATING}]"),
        );
        let _peers = [0, 1, 2].map(|at| {
            let file = |name: &str| net.directory().join(format!("{name}{at}"));
            let config = format!("vrrp_instance a {{\n interface eth0\n virtual_router_id 1\n nopreempt\n virtual_ipaddress {{\n {OF_KEEPALIVED}/32\n }}\n}}\n");
            std::fs::write(file("config"), config).unwrap();
            let mut peer = command(&net.hosts[at], "usr/sbin/keepalived");
            peer.args(["-n", "-l", "-P", "-f"]).arg(file("config"));
            Follow::start(peer.arg("-p").arg(file("pid")).arg("-r").arg(file("vrrp")))
        });
        let set = |managers: &Managers, at: usize, availability: &str| {
            let update = format!(
                "node update --availability {availability} {}",
                managers.ids[at]
            );
            until("the update", || {
                Some(managers.nodes[0].line(&update))
                    .filter(|it| it.code == 0)
                    .ok_or(update.clone())
            });
        };
        // Moves the address until the leader has it, or until it does not.
        let settle = |managers: &Managers, on_leader: bool| {
            managers.wait_settled(0, 3);
            let leader = managers.leader(0);
            let drained: Vec<_> = (0..3).filter(|at| (*at == leader) != on_leader).collect();
            drained.iter().for_each(|at| set(managers, *at, "drain"));
            let holder = until_value(
                "the move",
                || holder_but(&net, FLOATING, None),
                |at| !drained.contains(at),
            );
            drained.iter().for_each(|at| set(managers, *at, "active"));
            wait_held(&managers.nodes[0]);
            holder
        };
        let power_off = |holder: usize, address: &str| {
            let gap = outage(&net.hosts[3], address, || net.isolate(holder));
            let begun = Instant::now();
            net.heal();
            holder_but(&net, address, None);
            println!("  two holders of {address} for {:.2?}", begun.elapsed());
            gap
        };
        report("keepalived, holder cut off", |_| {
            settle(&managers, false);
            power_off(holder_but(&net, OF_KEEPALIVED, None), OF_KEEPALIVED)
        });
        for (what, on_leader) in [("holder", false), ("leader and holder", true)] {
            report(&format!("{what} loses power"), |_| {
                let holder = settle(&managers, on_leader);
                let gap = outage(&net.hosts[3], FLOATING, || {
                    net.isolate(holder);
                    managers.nodes[holder].lose_power();
                });
                net.heal();
                managers.nodes[holder].restart();
                gap
            });
            report(&format!("{what} is drained"), |_| {
                let holder = settle(&managers, on_leader);
                let gap = outage(&net.hosts[3], FLOATING, || {
                    set(&managers, holder, "drain");
                    holder_but(&net, FLOATING, Some(holder));
                });
                set(&managers, holder, "active");
                gap
            });
            report(&format!("{what} is upgraded"), |_| {
                let holder = settle(&managers, on_leader);
                outage(&net.hosts[3], FLOATING, || {
                    managers.nodes[holder].terminate();
                    managers.nodes[holder].replace_binary();
                    managers.nodes[holder].restart();
                })
            });
        }
        report("holder cut off", |_| {
            power_off(settle(&managers, false), FLOATING)
        });
    }

    #[test]
    fn time_from_a_label_to_a_wildcard() {
        require!(Root, pebble(), servers());
        let site = Site::with_outside(3, Kind::Wasm);
        let domains =
            String::from_iter((0..ROUNDS).map(|at| format!("\n  d{at}.example.com: self")));
        let (dns, authority) = internet(site.outside(), &site, &format!("acme-dns:{domains}"));
        dns.add(SERVERS[0], "gateway.example.com. 0 A 10.77.0.2");
        site.serve("web", "--replicas=1");
        report("from the label to a certificate on three nodes", |at| {
            dns.add(
                SERVERS[0],
                &format!("_acme-challenge.d{at}.example.com. 0 NS gateway.example.com."),
            );
            let begun = Instant::now();
            site.line(&format!(
                "service update -d --label-add wsw.http.route=*.d{at}.example.com web"
            ))
            .ok();
            for node in site.cluster.nodes() {
                authority
                    .visitor(node)
                    .wait(&format!("https://www.d{at}.example.com/"), 200);
            }
            begun.elapsed()
        });
    }
}
