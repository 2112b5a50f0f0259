//! The commands of `brama`.

// These run or prepare a node or the proxy, or write files for a shell. `main` calls them.
pub(crate) mod cert;
pub(crate) mod config;
pub(crate) mod dev;
pub(crate) mod init;
pub(crate) mod proxy;
pub(crate) mod serve;
pub(crate) mod shell;

// These send requests to a cluster and print the response. See `ClientCommand`.
mod admission;
mod audit;
mod backup;
mod bulk;
mod circuits;
mod class_rules;
mod cluster;
mod events;
mod fleet;
mod history;
mod incidents;
mod kept;
mod limits;
mod modes;
mod policy_files;
mod profiles;
mod queries;
mod report;
mod tokens;
mod top;
mod webhooks;

use clap::Subcommand;

use crate::exit::{CommandError, CommandResult};

#[derive(Subcommand, Debug)]
pub(crate) enum ClientCommand {
    /// Register a circuit
    Register(circuits::Register),
    /// Remove a circuit, or all that match
    Unregister(circuits::Unregister),
    /// Show the condition, counters and policy of a circuit
    Status(queries::Status),
    /// List circuits with their conditions
    List(queries::List),
    /// Check whether a circuit allows calls, without side effects (exit code 5: it does not)
    Available(admission::Available),
    /// Request permission for a call, which is a probe if half-open (exit code 5: rejected)
    Acquire(admission::Acquire),
    /// Report the outcomes of several calls
    Report(report::Report),
    /// Report one successful call
    Success(report::Success),
    /// Report one failed call
    Failure(report::Failure),
    /// Open a circuit manually
    Open(circuits::Open),
    /// Close a circuit manually and keep its failure count: one more failure may open it again
    Close(circuits::Close),
    /// Close a circuit manually and reset its failure count
    Reset(circuits::Close),
    /// Decide about the calls through a circuit, apart from its state, e.g. during maintenance
    Mode(modes::SetMode),
    /// Set policy options of one circuit, or without NAME the defaults for all circuits
    Configure(Box<circuits::Configure>),
    /// Show the policy of one circuit, or without NAME the defaults and limits of the cluster
    Policy(circuits::ShowPolicy),
    /// Show and change profiles, which are named policies for many circuits
    #[command(subcommand)]
    Profile(profiles::Profile),
    /// Print the policies of circuits, profiles and defaults as a file
    #[command(
        after_help = "Each option has the value from a file, or else the manual or registered one.\n\
        The owner is the entries' common owner, or else the scope, or else `default`."
    )]
    Export(policy_files::Export),
    /// Show what applying policy files would change (exit code 12: there are differences)
    Diff(policy_files::Diff),
    /// Set the policies that files describe: all of them, or none
    Apply(policy_files::Apply),
    /// Show what happened to a circuit in the last days or weeks
    History(history::History),
    /// List the times in which circuits rejected calls, and why
    Incidents(incidents::Incidents),
    /// List connected clients, the callers of a circuit, or the dependencies of a service
    Clients(fleet::Clients),
    /// Show when another policy would have opened a circuit
    TryPolicy(history::TryPolicy),
    /// Show who changed circuits, policies, tokens and members
    Audit(audit::Audit),
    /// Show circuits, then print their events as they occur
    Watch(events::Watch),
    /// Print events as they occur, or from an earlier point on
    Events(events::Events),
    /// Show the nodes and the worst circuits, and keep them up to date
    Top(top::Top),
    /// Send incidents and changes of modes to URLs
    #[command(subcommand)]
    Webhook(webhooks::Webhook),
    /// Show and change the nodes and the limits of a cluster
    #[command(subcommand)]
    Cluster(cluster::Cluster),
    /// Write the state of the cluster to a file, while it runs
    Backup(backup::Create),
    /// Prepare a new cluster from a backup; run it for one node, whose data directory is empty
    Restore(backup::Restore),
    /// Prepare a new cluster from the data of one stopped node, after a majority is lost
    Recover(backup::Recover),
    /// Verify and list a backup, a folder of backups, or the data directory of a stopped node
    Inspect(backup::Inspect),
    /// Serve a temporary copy of a backup, apart from the real cluster and its webhooks
    #[command(
        after_help = "It reads no configuration, listens only on 127.0.0.1, and keeps its data in TMPDIR."
    )]
    TryBackup(backup::TryBackup),
    /// Delete the data directory of a stopped node
    Discard(backup::Discard),
    /// Decide who may do what
    #[command(subcommand)]
    Token(tokens::Token),
}

pub(crate) fn run(command: ClientCommand) -> CommandResult {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| CommandError::general(format!("cannot start the runtime: {error}")))?;
    runtime.block_on(async {
        match command {
            ClientCommand::Register(args) => circuits::register(args).await,
            ClientCommand::Unregister(args) => circuits::unregister(args).await,
            ClientCommand::Status(args) => queries::status(args).await,
            ClientCommand::List(args) => queries::list(args).await,
            ClientCommand::Available(args) => admission::available(args).await,
            ClientCommand::Acquire(args) => admission::acquire(args).await,
            ClientCommand::Report(args) => report::report(args).await,
            ClientCommand::Success(args) => report::success(args).await,
            ClientCommand::Failure(args) => report::failure(args).await,
            ClientCommand::Open(args) => circuits::open(args).await,
            ClientCommand::Close(args) => circuits::close(args).await,
            ClientCommand::Reset(args) => circuits::reset(args).await,
            ClientCommand::Mode(args) => modes::set_mode(args).await,
            ClientCommand::Configure(args) => circuits::configure(*args).await,
            ClientCommand::Policy(args) => circuits::policy(args).await,
            ClientCommand::Profile(command) => profiles::run(command).await,
            ClientCommand::Export(args) => policy_files::export(args).await,
            ClientCommand::Diff(args) => policy_files::diff(args).await,
            ClientCommand::Apply(args) => policy_files::apply(args).await,
            ClientCommand::History(args) => history::history(args).await,
            ClientCommand::Incidents(args) => incidents::incidents(args).await,
            ClientCommand::Clients(args) => fleet::clients(args).await,
            ClientCommand::TryPolicy(args) => history::try_policy(args).await,
            ClientCommand::Audit(args) => audit::audit(args).await,
            ClientCommand::Watch(args) => events::watch(args).await,
            ClientCommand::Events(args) => events::events(args).await,
            ClientCommand::Top(args) => top::top(args).await,
            ClientCommand::Webhook(command) => webhooks::run(command).await,
            ClientCommand::Cluster(command) => cluster::run(command).await,
            ClientCommand::Backup(args) => backup::create(args).await,
            ClientCommand::Restore(args) => backup::restore(args).await,
            ClientCommand::Recover(args) => backup::recover(args).await,
            ClientCommand::Inspect(args) => backup::inspect(&args),
            ClientCommand::TryBackup(args) => backup::try_backup(args).await,
            ClientCommand::Discard(args) => backup::discard(&args),
            ClientCommand::Token(command) => tokens::run(command).await,
        }
    })
}
