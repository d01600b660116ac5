//! The resources that the host which was never ended uses while it has no work.

use std::time::Duration;

use anyhow::Context as _;
use waybill_tests::wait;

use super::faults::Machines;
use super::world::World;

#[derive(Debug)]
pub struct Resources {
    heap_mib: usize,
    tasks: usize,
    /// Nearly all are connections to the database.
    unix_sockets: usize,
    /// Files, and connections to partners, clients and the broker.
    other_descriptors: usize,
    spool_bytes: u64,
    temporary_files: Vec<String>,
}

impl Resources {
    /// Measures the idle host. Given an earlier measurement, it waits until the host is back at that level.
    pub async fn at_rest(world: &World, machines: &Machines, earlier: Option<&Self>) -> anyhow::Result<Self> {
        let mut last = String::new();
        let rested = wait::until("the resources to return", async || {
            tokio::time::sleep(Duration::from_secs(1)).await;
            let now = Self::now(world, machines)?;
            last = format!("{now:?}");
            Ok(earlier.is_none_or(|earlier| now.is_back_at(earlier)).then_some(now))
        });
        rested.await.with_context(|| format!("before: {earlier:?}\nafter: {last}"))
    }

    /// The allocator and the pools keep some of what they once needed.
    fn is_back_at(&self, earlier: &Self) -> bool {
        self.heap_mib <= earlier.heap_mib + 16
            && self.unix_sockets <= earlier.unix_sockets + 12
            && self.tasks <= earlier.tasks
            && self.other_descriptors <= earlier.other_descriptors
            && self.spool_bytes == 0
            && self.temporary_files.is_empty()
    }

    fn now(world: &World, machines: &Machines) -> anyhow::Result<Self> {
        let process = format!("/proc/{}", machines.hosts[0].pid().as_raw_nonzero());
        let number = |text: &str, label: &str| {
            text.split_once(label).and_then(|(_, rest)| rest.split_whitespace().next()?.parse::<usize>().ok()).unwrap()
        };
        let unix = std::fs::read_to_string(format!("{process}/net/unix"))?;
        let open = std::fs::read_dir(format!("{process}/fd"))?.filter_map(|entry| entry.ok()?.path().read_link().ok());
        let (sockets, others): (Vec<_>, Vec<_>) = open.partition(|target| {
            unix.lines()
                .filter_map(|line| line.split_whitespace().nth(6))
                .any(|inode| *target == format!("socket:[{inode}]"))
        });
        Ok(Self {
            heap_mib: number(&std::fs::read_to_string(format!("{process}/status"))?, "RssAnon:") >> 10,
            tasks: number(&world.api.first_host().get("/metrics").text, "\nwaybill_tasks "),
            unix_sockets: sockets.len(),
            other_descriptors: others.len(),
            spool_bytes: machines.spool.used_bytes()?,
            temporary_files: world.partner.temporary_files()?.difference(&world.orphans.borrow()).cloned().collect(),
        })
    }
}
