//! How commands are typed on the command line and in the shell.
//!
//! Most commands are one word. Rare ones stand under a noun (`node drain`), and `status` selects a command by its arguments.

use clap::{Args, Subcommand};
use peer_replication::ids::JobName;

use crate::commands::Command;
use crate::commands::access::audit::Audit;
use crate::commands::access::revoke::RevokePeer;
use crate::commands::arguments::job_name;
use crate::commands::cluster::databases::Databases;
use crate::commands::cluster::drain::{DrainPeer, LeaveCluster, UndrainPeer};
use crate::commands::cluster::elect::Elect;
use crate::commands::cluster::forget::ForgetPeer;
use crate::commands::cluster::log::LogLevel;
use crate::commands::cluster::snapshot::SnapshotCommand;
use crate::commands::inspect::overview::Overview;
use crate::commands::inspect::status::Status;
use crate::commands::inspect::tables::Tables;

#[derive(Clone, Debug, PartialEq, Subcommand)]
pub enum CommandSyntax {
    #[command(flatten)]
    Plain(Command),
    Status(StatusArgs),
    /// Drain, shut down or remove a peer; set its log level
    #[command(subcommand)]
    Node(NodeCommand),
}

/// Show which jobs need attention, or one job in detail
#[derive(Clone, Debug, PartialEq, Args)]
#[command(after_help = "Example: peer status orders --watch")]
pub struct StatusArgs {
    /// Name of the job; omit it to see which jobs need attention
    #[arg(value_parser = job_name)]
    pub job: Option<JobName>,
    /// Follow JOB live, until Ctrl-C
    #[arg(long, requires = "job", conflicts_with = "series")]
    pub watch: bool,
    /// Show the lag and speed of JOB during the last hour
    #[arg(long, requires = "job")]
    series: bool,
    /// Without JOB, show the peak lag of each job during the last hour
    #[arg(long, conflicts_with_all = ["job", "watch", "series"])]
    lags: bool,
    /// List the tables of JOB: first those that differ, then those being copied, then the busiest
    #[arg(long, requires = "job", conflicts_with_all = ["watch", "series"])]
    tables: bool,
    /// With --tables, list only the tables whose names contain TEXT
    #[arg(long, requires = "tables", value_name = "TEXT")]
    filter: Option<String>,
    /// With --tables, list all tables by name, instead of the first 100
    #[arg(long, requires = "tables")]
    all: bool,
}

#[derive(Clone, Debug, PartialEq, Subcommand)]
pub enum NodeCommand {
    Drain(DrainPeer),
    Undrain(UndrainPeer),
    Leave(LeaveCluster),
    Forget(ForgetPeer),
    Revoke(RevokePeer),
    Log(LogLevel),
}

// Not part of `CommandSyntax`, because the command line adds `cluster mirror`, which no peer runs.
#[derive(Clone, Debug, PartialEq, Subcommand)]
pub enum ClusterCommand {
    Audit(Audit),
    Databases(Databases),
    Snapshot(SnapshotCommand),
    Elect(Elect),
}

impl From<CommandSyntax> for Command {
    fn from(syntax: CommandSyntax) -> Self {
        match syntax {
            CommandSyntax::Plain(command) => command,
            CommandSyntax::Status(StatusArgs {
                job: Some(job),
                tables: true,
                filter,
                all,
                ..
            }) => Self::Tables(Tables {
                job,
                filter,
                all,
                busiest: false,
            }),
            CommandSyntax::Status(StatusArgs { job, series, lags, .. }) => match job {
                Some(job) if !series => Self::Status(Status { job }),
                job => Self::Overview(Overview { lags, series: job }),
            },
            CommandSyntax::Node(NodeCommand::Drain(drain)) => Self::Drain(drain),
            CommandSyntax::Node(NodeCommand::Undrain(undrain)) => Self::Undrain(undrain),
            CommandSyntax::Node(NodeCommand::Leave(leave)) => Self::Leave(leave),
            CommandSyntax::Node(NodeCommand::Forget(forget)) => Self::Forget(forget),
            CommandSyntax::Node(NodeCommand::Revoke(revoke)) => Self::Revoke(revoke),
            CommandSyntax::Node(NodeCommand::Log(log)) => Self::Log(log),
        }
    }
}

impl From<ClusterCommand> for Command {
    fn from(command: ClusterCommand) -> Self {
        match command {
            ClusterCommand::Audit(audit) => Self::Audit(audit),
            ClusterCommand::Databases(databases) => Self::Databases(databases),
            ClusterCommand::Snapshot(snapshot) => Self::Snapshot(snapshot),
            ClusterCommand::Elect(elect) => Self::Elect(elect),
        }
    }
}
