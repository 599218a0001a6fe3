//! The emulator as a command.
//!
//! ```text
//! causeway-wan --listen 127.0.0.1:9443 --target 127.0.0.1:7443 --delay 40ms --loss 1%
//! causeway-wan --between iad phx --delay 40ms --rate 1gbit
//! ```

use anyhow::Context;
use causeway_wan::{
    Counters, Direction, EmulatedLink, Impairment, LINK_DEVICE, Relay, parse_bytes, parse_loss,
    parse_rate,
};
use clap::Parser;
use std::net::SocketAddr;
use std::num::NonZeroU64;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};

/// Emulates a WAN: relays UDP between two addresses, or links two network namespaces. Each line on
/// standard input replaces the impairments with those that it lists, such as `--loss 1%`.
#[derive(Parser)]
#[command(version)]
struct Args {
    /// Where to listen, IP:PORT; port 0 chooses one
    #[arg(long, requires = "target", required_unless_present = "between")]
    listen: Option<SocketAddr>,
    /// Where to forward to, IP:PORT
    #[arg(long, requires = "listen")]
    target: Option<SocketAddr>,
    /// Link two namespaces of `ip netns` with a device wan0 in each; needs root
    #[arg(
        long, num_args = 2, value_name = "NAMESPACE", conflicts_with = "listen",
        action = clap::ArgAction::Set
    )]
    between: Vec<String>,
    /// Seed of the losses, the jitter and the reordering
    #[arg(long, default_value_t = 1)]
    seed: u64,
    #[command(flatten)]
    impairments: ImpairmentArgs,
}

// Both directions use the same settings unless a --back option overrides one.
#[derive(Parser)]
struct ImpairmentArgs {
    /// One-way delay
    #[arg(long, default_value = "0ms", value_parser = humantime::parse_duration)]
    delay: Duration,
    /// Maximum extra delay, uniformly distributed; can reorder packets
    #[arg(long, default_value = "0ms", value_parser = humantime::parse_duration)]
    jitter: Duration,
    /// Share of packets lost at random: 1% or 0.01
    #[arg(long, default_value = "0%", value_parser = parse_loss)]
    loss: f64,
    /// Mean number of consecutive losses
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..))]
    burst: u16,
    /// Share of packets held back by --reorder-delay
    #[arg(long, default_value = "0%", value_parser = parse_loss)]
    reorder: f64,
    /// Extra delay of reordered packets
    #[arg(long, default_value = "1ms", value_parser = humantime::parse_duration)]
    reorder_delay: Duration,
    /// Rate of the bottleneck: 1gbit, 250mbit; unlimited by default
    #[arg(long, value_parser = parse_rate)]
    rate: Option<NonZeroU64>,
    /// Queue size of the bottleneck
    #[arg(long, default_value = "4MiB", value_parser = parse_bytes)]
    queue: u64,
    /// Largest IP packet; larger ones are dropped silently
    #[arg(long)]
    mtu: Option<u16>,
    /// Drop all UDP packets
    #[arg(long)]
    block_udp: bool,
    /// One-way delay of the return direction
    #[arg(long, value_parser = humantime::parse_duration)]
    back_delay: Option<Duration>,
    /// Loss of the return direction
    #[arg(long, value_parser = parse_loss)]
    back_loss: Option<f64>,
    /// Rate of the return direction
    #[arg(long, value_parser = parse_rate)]
    back_rate: Option<NonZeroU64>,
}

impl ImpairmentArgs {
    fn of(&self, direction: Direction) -> Impairment {
        let Self {
            delay, jitter, loss, reorder, reorder_delay, rate, queue, mtu, block_udp, ..
        } = *self;
        let burst = self.burst.into();
        let forward = Impairment {
            delay,
            jitter,
            loss,
            burst,
            reorder,
            reorder_delay,
            mtu,
            block_udp,
            rate,
            queue,
            cut: false,
        };
        match direction {
            Direction::Forward => forward,
            Direction::Back => Impairment {
                delay: self.back_delay.unwrap_or(delay),
                loss: self.back_loss.unwrap_or(loss),
                rate: self.back_rate.or(rate),
                ..forward
            },
        }
    }
}

enum Emulator {
    Relay(Relay),
    Link(EmulatedLink),
}

impl Emulator {
    fn start(args: &Args) -> anyhow::Result<Self> {
        let [forward, back] =
            [Direction::Forward, Direction::Back].map(|direction| args.impairments.of(direction));
        if let [first, second] = &args.between[..] {
            let files = [first, second].map(|name| Path::new("/run/netns").join(name));
            let link = EmulatedLink::start([&files[0], &files[1]], forward, back, args.seed)?;
            println!("linked {first} and {second} with {LINK_DEVICE}, seed {}", args.seed);
            return Ok(Self::Link(link));
        }
        let (listen, target) =
            args.listen.zip(args.target).context("give --listen and --target")?;
        let relay = Relay::start(listen, target, forward, back, args.seed)?;
        println!("listening on {}, forwarding to {target}", relay.local_addr());
        Ok(Self::Relay(relay))
    }

    /// Applies each line of standard input, and answers `ok` or an error. A bad line changes
    /// nothing.
    fn follow_input(&self) {
        for line in std::io::stdin().lines().map_while(Result::ok) {
            match ImpairmentArgs::try_parse_from(
                std::iter::once("causeway-wan").chain(line.split_whitespace()),
            ) {
                Ok(impairments) => {
                    self.set(&impairments);
                    println!("ok");
                }
                Err(error) => println!("{}", error.to_string().lines().next().unwrap_or("error")),
            }
        }
    }

    fn set(&self, impairments: &ImpairmentArgs) {
        for direction in [Direction::Forward, Direction::Back] {
            match self {
                Self::Relay(relay) => relay.set(direction, impairments.of(direction)),
                Self::Link(link) => link.set(direction, impairments.of(direction)),
            }
        }
    }

    fn counters(&self, direction: Direction) -> Counters {
        match self {
            Self::Relay(relay) => relay.counters(direction),
            Self::Link(link) => link.counters(direction),
        }
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let args = Args::parse();
    let mut terminate = signal(SignalKind::terminate()).context("cannot wait for SIGTERM")?;
    let emulator = Arc::new(Emulator::start(&args)?);
    let following = Arc::clone(&emulator);
    std::thread::spawn(move || following.follow_input());
    tokio::select! {
        interrupted = tokio::signal::ctrl_c() => interrupted.context("cannot wait for SIGINT")?,
        _ = terminate.recv() => {}
    }
    println!("forward {:?}", emulator.counters(Direction::Forward));
    println!("back    {:?}", emulator.counters(Direction::Back));
    Ok(())
}
