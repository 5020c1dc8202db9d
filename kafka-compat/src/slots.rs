//! Limits the connections of a port, so that no client can take all open files of the node or keep other clients out.
//!
//! If the port is full, a new connection replaces the oldest one without a login, of the address that has the most of them. If all have a login,
//! it replaces the newest one of a client that has more than half of the port. Otherwise the new connection is refused.
//!
//! A login that has just begun is replaced only in favor of an address with fewer such connections. Otherwise many clients that connect at the
//! same time would end each other's logins.

use std::{
    collections::{BTreeMap, HashMap},
    net::IpAddr,
    sync::{Arc, OnceLock},
    time::Duration,
};

use common::MemoryBudget;
use parking_lot::Mutex;
use security::Session;
use tokio::{
    sync::{Notify, OwnedSemaphorePermit, Semaphore},
    time::Instant,
};

use crate::memory::Budgets;

/// How long a new connection keeps its slot without a login.
const LOGIN_GRACE: Duration = Duration::from_secs(3);

/// How many connections a port may have, and how much memory they share.
#[derive(Clone, Copy, Debug)]
pub struct SlotLimits {
    /// The most connections.
    pub all: usize,
    /// The most connections that have not logged in.
    pub without_login: usize,
    /// The bytes of received requests that connections share after their login.
    pub memory: usize,
}

/// The connections of a port.
#[derive(Debug)]
pub struct Slots {
    limits: SlotLimits,
    free: Arc<Semaphore>,
    taken: Mutex<Taken>,
    /// Lets one listener at a time take a slot, so that none takes the slot that another one has freed.
    turn: tokio::sync::Mutex<()>,
    memory: Budgets,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Client {
    WithoutLogin(IpAddr),
    /// A client of a listener that has no logins.
    Anonymous(IpAddr),
    User(String),
}

#[derive(Debug)]
struct Open {
    since: Instant,
    /// The signal that closes the connection.
    evicted: Arc<Notify>,
}

#[derive(Debug, Default)]
struct Taken {
    /// The connections of each client, oldest first.
    by_client: HashMap<Client, BTreeMap<u64, Open>>,
    /// The memory of each client that has a login and a connection.
    memory: HashMap<Client, Budgets>,
    without_login: usize,
    next_id: u64,
}

impl Taken {
    fn insert(&mut self, client: Client, id: u64, open: Open) {
        self.without_login += usize::from(matches!(client, Client::WithoutLogin(_)));
        self.by_client.entry(client).or_default().insert(id, open);
    }

    fn remove(&mut self, client: &Client, id: u64) -> Option<Open> {
        let of_client = self.by_client.get_mut(client)?;
        let open = of_client.remove(&id)?;
        if of_client.is_empty() {
            self.by_client.remove(client);
            self.memory.remove(client);
        }
        self.without_login -= usize::from(matches!(client, Client::WithoutLogin(_)));
        Some(open)
    }

    /// Closes a connection in favor of a new one from `ip`. Returns false if all connections stay.
    fn evict(
        &mut self,
        ip: IpAddr,
        share: usize,
        grace: Duration,
        among: impl Fn(&Client) -> bool,
    ) -> bool {
        let own = self
            .by_client
            .get(&Client::WithoutLogin(ip))
            .map_or(0, BTreeMap::len);
        let clients = self.by_client.iter().filter(|(client, _)| among(client));
        let largest = clients.max_by_key(|(client, connections)| {
            (matches!(client, Client::WithoutLogin(_)), connections.len())
        });
        let victim = largest.and_then(|(client, connections)| {
            let id = match client {
                Client::WithoutLogin(_) => {
                    let (id, oldest) = connections.first_key_value()?;
                    (connections.len() > own + 1 || oldest.since.elapsed() >= grace).then_some(id)
                }
                _ if connections.len() <= share || *client == Client::Anonymous(ip) => None,
                _ => connections.keys().next_back(),
            };
            Some((client.clone(), *id?))
        });
        let evicted = victim.and_then(|(client, id)| self.remove(&client, id));
        evicted.inspect(|open| open.evicted.notify_one()).is_some()
    }
}

impl Slots {
    /// Returns the slots of a port without connections.
    pub fn new(limits: SlotLimits) -> Arc<Self> {
        Arc::new(Self {
            limits,
            free: Arc::new(Semaphore::new(limits.all.min(Semaphore::MAX_PERMITS))),
            taken: Mutex::default(),
            turn: tokio::sync::Mutex::default(),
            memory: Budgets::new(limits.memory),
        })
    }

    /// Returns the reason for closing a connection because the port is full.
    pub fn why_full(&self) -> String {
        let SlotLimits {
            all, without_login, ..
        } = self.limits;
        format!(
            "the port takes {all} connections, and {} without a login; close some, or give the node more open files and memory (docs/reference/sizes.md)",
            without_login.min(all)
        )
    }

    /// Closes the oldest connection without a login, of `ip` or, with `of_any_address`, of the address that has the most. Returns false if there is none.
    pub(crate) fn evict_without_login(&self, ip: IpAddr, of_any_address: bool) -> bool {
        let among = |client: &Client| matches!(client, Client::WithoutLogin(of) if of_any_address || *of == ip);
        self.taken.lock().evict(ip, 0, Duration::ZERO, among)
    }

    /// Returns the slot of a new connection, after the connection that it replaces is closed. Returns `None` if it is refused.
    pub async fn take(self: &Arc<Self>, ip: IpAddr) -> Option<Slot> {
        let ip = ip.to_canonical();
        let _turn = self.turn.lock().await;
        {
            let mut taken = self.taken.lock();
            let is_full = self.free.available_permits() == 0
                || taken.without_login >= self.limits.without_login;
            if is_full && !taken.evict(ip, self.limits.all / 2, LOGIN_GRACE, |_| true) {
                return None;
            }
        }
        let permit = Arc::clone(&self.free).acquire_owned().await.ok()?;
        let (mut taken, evicted) = (self.taken.lock(), Arc::<Notify>::default());
        let id = taken.next_id;
        taken.next_id += 1;
        let open = Open {
            since: Instant::now(),
            evicted: Arc::clone(&evicted),
        };
        taken.insert(Client::WithoutLogin(ip), id, open);
        Some(Slot {
            slots: Arc::clone(self),
            id,
            client: Mutex::new(Client::WithoutLogin(ip)),
            evicted,
            memory: OnceLock::new(),
            _permit: permit,
        })
    }
}

/// Counts a connection until it is dropped.
#[derive(Debug)]
pub struct Slot {
    slots: Arc<Slots>,
    id: u64,
    client: Mutex<Client>,
    evicted: Arc<Notify>,
    memory: OnceLock<Budgets>,
    _permit: OwnedSemaphorePermit,
}

impl Slot {
    /// Notes that the client has logged in, or needs no login. Only the first call counts.
    pub fn log_in(&self, session: &Session) {
        let mut client = self.client.lock();
        let Client::WithoutLogin(ip) = *client else {
            return;
        };
        let mut taken = self.slots.taken.lock();
        if let Some(open) = taken.remove(&client, self.id) {
            *client = match session.user() {
                security::ANONYMOUS => Client::Anonymous(ip),
                user => Client::User(user.to_owned()),
            };
            taken.insert(client.clone(), self.id, open);
            let memory = taken.memory.entry(client.clone());
            let memory = memory.or_insert_with(|| self.slots.memory.of_client());
            self.memory.get_or_init(|| memory.clone());
        }
    }

    /// Returns the memory that the connection shares with the others of its user; `None` before the login.
    pub fn memory(&self) -> Option<&MemoryBudget> {
        self.budgets().map(|budgets| &budgets.received)
    }

    pub(crate) fn budgets(&self) -> Option<&Budgets> {
        self.memory.get()
    }

    /// Returns whether [`Self::log_in`] was called.
    pub fn has_login(&self) -> bool {
        !matches!(*self.client.lock(), Client::WithoutLogin(_))
    }

    /// Waits until a new connection replaces this one, which must then be closed at once.
    pub async fn evicted(&self) {
        self.evicted.notified().await;
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.slots
            .taken
            .lock()
            .remove(self.client.get_mut(), self.id);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn ip(last: u8) -> IpAddr {
        [10, 0, 0, last].into()
    }

    /// Opens a connection, and closes the one that it replaces. Returns the ids of the open ones.
    async fn connect(
        slots: &Arc<Slots>,
        open: &mut Vec<Slot>,
        from: u8,
        user: Option<&str>,
    ) -> Vec<u64> {
        let close = async { open.retain(|slot| slot.evicted().now_or_never().is_none()) };
        let (slot, ()) = tokio::join!(biased; slots.take(ip(from)), close);
        if let (Some(slot), Some(user)) = (&slot, user) {
            slot.log_in(&Session::anonymous(&"L".into(), ip(from)).logged_in(user, "PLAIN"));
        }
        open.extend(slot);
        open.iter().map(|slot| slot.id).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn a_flood_without_a_login_replaces_only_its_own_connections() {
        let (slots, mut open) = (
            Slots::new(SlotLimits {
                all: 9,
                without_login: 3,
                memory: 0,
            }),
            Vec::new(),
        );
        connect(&slots, &mut open, 1, Some("app")).await;
        connect(&slots, &mut open, 2, None).await;
        for _ in 0..20 {
            connect(&slots, &mut open, 1, None).await;
        }
        let young = connect(&slots, &mut open, 1, None).await;
        assert_eq!(young, [0, 1, 2, 3], "logins that have just begun stay");
        tokio::time::advance(LOGIN_GRACE).await;
        connect(&slots, &mut open, 1, None).await;
        assert_eq!(connect(&slots, &mut open, 1, None).await, [0, 1, 4, 5]);
        assert_eq!(connect(&slots, &mut open, 3, None).await, [0, 1, 5, 6]);
    }

    #[tokio::test]
    async fn a_user_keeps_only_half_of_a_full_port() {
        let (slots, mut open) = (
            Slots::new(SlotLimits {
                all: 4,
                without_login: 4,
                memory: 0,
            }),
            Vec::new(),
        );
        for _ in 0..4 {
            connect(&slots, &mut open, 1, Some("greedy")).await;
        }
        assert_eq!(
            connect(&slots, &mut open, 1, Some("app")).await,
            [0, 1, 2, 4]
        );
        assert_eq!(
            connect(&slots, &mut open, 1, Some("app")).await,
            [0, 1, 4, 5]
        );
        assert_eq!(
            connect(&slots, &mut open, 1, Some("late")).await,
            [0, 1, 4, 5]
        );
    }
}
