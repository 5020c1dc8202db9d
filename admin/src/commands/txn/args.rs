//! Defines the options of `chronosctl txn`.

use std::time::Duration;

use admin_client::time::span;
use clap::{Args, Subcommand};

/// A command about transactions.
#[derive(Debug, Subcommand)]
pub enum TxnCommand {
    /// List transactional ids
    List {
        /// Only transactional ids in this state, for example Ongoing or Empty; may be given several times
        #[arg(long)]
        state: Vec<String>,
        /// Only transactions that are open for longer than this, for example 15m
        #[arg(long, value_name = "SPAN", allow_hyphen_values = true, value_parser = span)]
        older_than: Option<Duration>,
    },
    /// Describe the latest transaction of transactional ids
    Describe {
        /// The transactional ids
        #[arg(required = true, value_name = "TXN_ID")]
        ids: Vec<String>,
    },
    /// Abort the open transaction of a transactional id in all its partitions, and fence its producer
    Terminate {
        /// The transactional id
        #[arg(value_name = "TXN_ID")]
        id: String,
    },
    /// Abort a transaction that find-hanging shows, in one partition. For any other transaction use terminate: an abort in only one partition would break its atomicity
    Abort(AbortArgs),
    /// Find open transactions that no coordinator will end
    FindHanging {
        /// A topic; may be given several times
        #[arg(short, long, required = true)]
        topic: Vec<String>,
        /// Only this partition of the one --topic
        #[arg(short, long)]
        partition: Option<i32>,
        /// Only transactions without a new record for this long; give the value of the cluster's transaction.max.timeout.ms
        #[arg(long, value_name = "SPAN", allow_hyphen_values = true, default_value = "15m", value_parser = span)]
        max_transaction_timeout: Duration,
    },
}

/// The options of `chronosctl txn abort`.
#[derive(Debug, Args)]
pub struct AbortArgs {
    /// The topic
    #[arg(short, long)]
    pub topic: String,
    /// The partition
    #[arg(short, long)]
    pub partition: i32,
    /// First offset of the transaction in the partition, as shown by find-hanging
    #[arg(long, value_name = "OFFSET", required_unless_present = "producer_id")]
    pub start_offset: Option<i64>,
    /// The producer id, for Kafka brokers that cannot list producers
    #[arg(long, conflicts_with = "start_offset", requires_all = ["producer_epoch", "coordinator_epoch"])]
    pub producer_id: Option<i64>,
    /// The producer's epoch
    #[arg(long, requires = "producer_id")]
    pub producer_epoch: Option<i16>,
    /// The coordinator's epoch
    #[arg(long, requires = "producer_id", allow_negative_numbers = true)]
    pub coordinator_epoch: Option<i32>,
}
