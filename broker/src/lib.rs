//! The ChronosDB node. This table lists its tasks, threads and locks.
//!
//! | task or lock | how many | is responsible for | gets | ends |
//! |---|---|---|---|---|
//! | openraft's core, log and state-machine tasks (in `metadata`) | 1 each | the metadata log, the next image | `propose` | `Metadata::stop` |
//! | `metadata-log` thread (in `metadata`) | 1 | syncing entries and votes | changes from openraft's core | with that core |
//! | `cluster::tasks` | 1 in a cluster, and 1 for each other node | heartbeats, the lease, the controller's decisions | metadata images, answers, timers | shutdown |
//! | `peers::listener`, `peers::connection` | per connection between nodes | its socket | calls, responses | the other node disconnects, shutdown |
//! | `replicas::following` (in `cluster`) | per partition that another node leads | copying its log | responses of the leader | the leader changes, shutdown |
//! | `node::follow` | 1 | opening and removing partitions | metadata images | with the node |
//! | `node::shared` | 1 in a cluster | the level of the folder and of connections, this node's settings in the metadata | metadata images, reloads | shutdown |
//! | `firing::fire_loop` | 1 for each core, 4 at most | deadlines, firing | `FireHandle::watch`, commits, `timerfd` | shutdown |
//! | log writer (mutex in `storage`) | per partition | the log's end, producer state | appends | topic deleted |
//! | sync threads (in `storage`) | 2 | `fdatasync`, `syncfs` | logs with appends | with the registry |
//! | journal thread (in `storage`) | 1 | the journal | logs whose unsynced tails are small enough | `Syncer::close_journal` |
//! | `host-names` thread (in `settings`) | 1 for each change of settings that names hosts | resolving the host names | nothing | with the last name |
//! | `deleted-topics` thread (in `partition`) | 1 while there are deleted topics | removing their folders | `Registry::reconcile` | with the last folder |
//! | connection reader and writer (in `kafka-compat`) | per connection | its socket | frames, responses | client disconnects, shutdown |
//! | gRPC connections (in `grpc_services::server`, on threads of `node::admin`) | per connection | its socket | calls, responses | client disconnects, shutdown |
//! | pages and actions of the console (on the same threads) | per request | its calls of the gRPC services | a request | a page with its browser, an action when it is done |
//! | `coordinators::runtime` | 3: groups, transactions, state of share groups | loading, deadlines | metadata images, writes, a timer | shutdown |
//! | group shard (mutex in `coordinators`) | per partition of `__consumer_offsets` | its groups | requests, deadlines | topic deleted |
//! | transaction shard (mutex in `coordinators`) | per partition of `__transaction_state` | its transactional ids | requests, deadlines | topic deleted |
//! | `Transactions::finish` | per transaction that ends | writing its markers and its final state | `Ending`s of shards | when written, shutdown |
//! | `delivery::writer` | per share group and partition in use | loading and storing the window (a mutex) | acknowledgements, locks | unused, fenced, shutdown |
//! | `delivery::sessions` | per share session | releasing its locks | its end | closed, replaced, client disconnects |
//! | `background::compaction` | 1 | compacting logs | a timer | shutdown |
//! | `background::scrub` | 1, and 1 more in a cluster | finding damage in logs | a timer | shutdown |
//! | `background::zones` | 1 | planning schedules again with other zone data | a timer | shutdown |
//! | `schedule_calls::share_limits` (in `data-plane`) | 1 in a cluster | this node's shares of the topics' limits of deliveries | a timer, metadata images | shutdown |
//! | `cluster::growth` (in `grpc-services`) | 1 in a cluster | the first replication of a grown node's topics | metadata images | shutdown |
//! | `key_placements::missed_cancels` (in `data-plane`) | 1 | looking for the keys of cancels in other partitions | a timer | shutdown |
//! | `replay::job` | 1, and 1 for each running job | the progress of a job | metadata images | shutdown |
//! | `bridge::supervisor` | 1, and 1 for each running job | worker processes, the progress of jobs | metadata images, reports | shutdown |
//! | `bridge::in_settings` | 1 | the job that the settings define | a timer, reloads | shutdown |
//! | `background::message_ids` | 1 | writing message ids to their index | number of ids in memory, a timer | shutdown |
//! | `auth::listeners` (in `data-plane`) | 1 | reading certificates and token keys again | a timer, reloads | shutdown |
//! | `backup` thread | 1 with `backup.url` | uploads; on the controller, the rounds | a timer, calls | shutdown |
//! | `retention::run` (in `housekeeping`) | 1 | removing expired records | a timer | shutdown |
//! | `groups::expiry` (in `housekeeping`) | 1 | removing expired offsets and groups | a timer | shutdown |
//! | `log-counts` thread (in `telemetry`) | 1 while log lines are left out | writing their counts | a timer | when all are written |
//! | `node::checkpoints` | 1 | checkpoints of logs | a timer | shutdown |
//! | `node::sync_busy_logs` | 1 | syncing logs for which no client waits | a timer | shutdown |

pub mod auth;
pub mod cli;
mod console;
pub mod http;
pub mod node;
pub mod process;
