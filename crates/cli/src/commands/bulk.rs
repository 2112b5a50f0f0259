//! Bulk commands: with `--select` instead of a name, a command changes all circuits that match.

use brama_proto::v1;
use clap::{ArgGroup, Args};
use hex::FromHex as _;
use v1::bulk_request::Action;

use super::kept;
use crate::args::caller::{CallerArgs, origin};
use crate::args::selector::{no_match, parse_selector};
use crate::connection::Connection;
use crate::exit::{CommandError, CommandResult, ExitCode, eprint_line};
use crate::lookup::names;
use crate::output::json::print_json;
use crate::output::{CircuitTable, format, outln, policy_notes};

/// Circuits in one response of a dry run.
const PAGE_SIZE: u32 = 500;

/// The circuits of a command: one by its name, or all that match [`BulkArgs`].
#[derive(Args, Clone, Debug)]
#[command(group(ArgGroup::new("target").args(["identifier", "select"]).required(true)))]
pub(crate) struct TargetArgs {
    /// Name of the circuit, or 'SCOPE / NAME'
    #[arg(value_name = "NAME")]
    identifier: Option<String>,
    /// Scope of the circuit, if it has one
    #[arg(long, value_name = "SCOPE", conflicts_with = "select")]
    scope: Option<String>,
}

pub(crate) enum Target {
    Circuit(v1::CircuitName),
    Selected(Selection),
}

impl TargetArgs {
    pub(crate) async fn target(
        self,
        bulk: BulkArgs,
        connection: &Connection,
    ) -> Result<Target, CommandError> {
        Ok(match bulk.selection()? {
            Some(selection) => Target::Selected(selection),
            None => {
                let typed = v1::CircuitName {
                    scope: self.scope,
                    identifier: self.identifier.unwrap_or_default(),
                };
                Target::Circuit(names::resolve(connection, typed).await?)
            }
        })
    }
}

/// The options of commands that can change several circuits.
#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Several circuits")]
pub(crate) struct BulkArgs {
    /// Instead of NAME: all circuits that match, e.g.
    /// scope=shop,name=pay*,metadata.team=pay,state=open or condition=down,idle=7d,removable. "all"
    /// selects every circuit
    #[arg(long, value_name = "CONDITIONS", value_parser = parse_selector)]
    select: Option<v1::Selector>,
    /// With --select: print the circuits that would change, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// With --select: the id that the command printed; repeats the command to wait for its result
    #[arg(long, value_name = "HEX", conflicts_with = "dry_run", value_parser = parse_id)]
    command_id: Option<[u8; 16]>,
}

/// The circuits that match, and how to change them.
pub(crate) struct Selection {
    selector: v1::Selector,
    dry_run: bool,
    command_id: Option<[u8; 16]>,
}

impl BulkArgs {
    /// `None`: the command is not for several circuits.
    pub(crate) fn selection(self) -> Result<Option<Selection>, CommandError> {
        // `requires = "select"` has no effect together with NAME, because that excludes --select.
        if self.select.is_none() && (self.dry_run || self.command_id.is_some()) {
            let option = if self.dry_run { "--dry-run" } else { "--command-id" };
            return Err(CommandError::usage(format!("{option} needs --select")));
        }
        Ok(self.select.map(|selector| Selection {
            selector,
            dry_run: self.dry_run,
            command_id: self.command_id,
        }))
    }
}

/// When the calls of circuits resume that are opened in this way.
fn resumption(open: &v1::BulkOpen) -> String {
    match open.expiry.and_then(|expiry| expiry.kind) {
        Some(v1::expiry::Kind::Ms(ms)) => format!("in {}, if a probe succeeds", format::exact_duration(ms)),
        Some(v1::expiry::Kind::Never(_)) => "after `brama close`".to_owned(),
        None => "at the expiry of each policy, if a probe succeeds".to_owned(),
    }
}

fn parse_id(text: &str) -> Result<[u8; 16], String> {
    <[u8; 16]>::from_hex(text)
        .map_err(|_| "expected the 32 hexadecimal digits that the command printed".to_owned())
}

impl Selection {
    /// Changes the circuits, or prints those that would change.
    pub(crate) async fn change(
        self,
        connection: &Connection,
        action: Action,
        reason: Option<String>,
        caller: CallerArgs,
    ) -> CommandResult {
        let changes_state = matches!(action, Action::Open(_) | Action::Close(_) | Action::Reset(_));
        let changes_policy = matches!(action, Action::Configure(_));
        let resumption = match &action {
            Action::Open(open) => Some(resumption(open)),
            _ => None,
        };
        let command = v1::BulkRequest {
            action: Some(action),
            reason,
            ..Default::default()
        };
        let result = self.send(connection, command, caller).await?;
        if !connection.json {
            outln!("{}", result.text(self.dry_run))?;
        }
        if result.changed > 0 && !self.dry_run {
            if let Some(when) = resumption.filter(|_| !connection.json) {
                eprint_line(&format!(
                    "note: calls resume {when}; for maintenance, use `brama mode --select CONDITIONS forced_open`"
                ));
            }
            if changes_state {
                self.note_modes(connection).await;
            } else if changes_policy {
                self.warn_about_policies(connection).await;
            }
        }
        result.check()
    }

    /// Removes the circuits, or prints those that would be removed.
    pub(crate) async fn unregister(
        self,
        connection: &Connection,
        force: bool,
        reason: Option<String>,
        caller: CallerArgs,
    ) -> CommandResult {
        let command = v1::BulkRequest {
            unregister: Some(v1::BulkUnregister { force }),
            reason,
            ..Default::default()
        };
        let result = self.send(connection, command, caller).await?;
        if !connection.json {
            let verbs = ["removed", "would be removed", "skipped", "would be skipped"];
            outln!("{}", result.text_with(verbs, self.dry_run))?;
        }
        if result.refused > 0 {
            eprint_line(
                "note: circuits that are not closed, or have an incident or a mode, are skipped; --force removes them too",
            );
        }
        Ok(())
    }

    /// Sends a command with its action and its reason, or previews it. Fails if nothing matches.
    async fn send(
        &self,
        connection: &Connection,
        command: v1::BulkRequest,
        caller: CallerArgs,
    ) -> Result<BulkResult, CommandError> {
        let id = self.command_id.unwrap_or_else(rand::random);
        let verb = if command.unregister.is_some() {
            "forgotten"
        } else {
            "changed"
        };
        let command = v1::BulkRequest {
            selector: Some(self.selector.clone()),
            command_id: id.to_vec(),
            actor: caller.actor(),
            origin: origin(),
            ..command
        };
        let result = if self.dry_run {
            preview(connection, command).await?
        } else {
            let called = connection.call(command).await;
            let response = called.map_err(|error| with_id(error, id))?;
            if connection.json {
                print_json(&response)?;
            }
            BulkResult {
                matched: response.matched,
                changed: response.changed,
                refused: response.refused,
                removed: response.removed.unwrap_or_default(),
            }
        };
        kept::note(&result.removed, verb, self.dry_run);
        if result.matched + result.removed.matched + result.removed.restored == 0 {
            return Err(no_match(&self.selector));
        }
        Ok(result)
    }

    /// Says that clients of circuits with a mode do not obey the new state.
    async fn note_modes(&self, connection: &Connection) {
        let mut selector = self.selector.clone();
        if selector.modes.is_empty() {
            selector.modes = [
                v1::Mode::ForcedOpen,
                v1::Mode::ForcedClosed,
                v1::Mode::MetricsOnly,
            ]
            .map(Into::into)
            .into();
        }
        let circuits = first_circuits(connection, selector).await;
        if let Some((circuit, mode)) = circuits
            .iter()
            .find_map(|circuit| Some((circuit, circuit.mode.as_ref()?)))
        {
            let (name, mode) = (
                format::circuit_name(circuit.name.as_ref()),
                format::mode(mode.mode()),
            );
            eprint_line(&format!(
                "note: of circuits with a mode, such as {name} ({mode}), only the state underneath changed; `brama mode` changes the mode"
            ));
        }
    }

    async fn warn_about_policies(&self, connection: &Connection) {
        let circuits = first_circuits(connection, self.selector.clone()).await;
        let policies = circuits.into_iter().filter_map(|circuit| circuit.policy);
        let mut warnings: Vec<_> = policies.flat_map(|policy| policy.warnings).collect();
        warnings.sort_unstable();
        warnings.dedup();
        policy_notes::warn(&warnings);
    }
}

/// The first page of the circuits that match. Empty after an error: the change is made already.
async fn first_circuits(connection: &Connection, selector: v1::Selector) -> Vec<v1::Circuit> {
    let request = v1::ListRequest {
        selector: Some(selector),
        ..Default::default()
    };
    let page = connection.call(request).await;
    page.map(|page| page.circuits).unwrap_or_default()
}

/// Says how to get the result if it is unknown.
fn with_id(error: CommandError, id: [u8; 16]) -> CommandError {
    if error.code != ExitCode::Unknown {
        return error;
    }
    error.with_hint(format!(
        "to wait for the result, repeat the command with --command-id {}. No circuit changes twice",
        hex::encode(id)
    ))
}

/// Prints the circuits that the command would change.
async fn preview(connection: &Connection, command: v1::BulkRequest) -> Result<BulkResult, CommandError> {
    let mut request = v1::PreviewBulkRequest {
        command: Some(command),
        page_size: PAGE_SIZE,
        ..Default::default()
    };
    let mut result = BulkResult::default();
    let mut table = CircuitTable::default();
    loop {
        let page = connection.call(request.clone()).await?;
        result.matched += page.matched;
        result.changed += page.circuits.len() as u64;
        result.refused += page.refused;
        result.add_removed(page.removed.clone().unwrap_or_default());
        if connection.json {
            print_json(&page)?;
        } else {
            table.add(&page.circuits, page.header.as_ref());
        }
        if page.next_page_token.is_empty() {
            break;
        }
        request.page_token = page.next_page_token;
    }
    if result.changed > 0 && !connection.json {
        table.print()?;
    }
    Ok(result)
}

/// The numbers of circuits.
#[derive(Default)]
struct BulkResult {
    matched: u64,
    changed: u64,
    refused: u64,
    removed: v1::RemovedCircuits,
}

impl BulkResult {
    fn add_removed(&mut self, page: v1::RemovedCircuits) {
        let sum = &mut self.removed;
        sum.matched += page.matched;
        sum.changed += page.changed;
        sum.refused += page.refused;
        sum.restored += page.restored;
        sum.skipped += page.skipped;
        sum.skipped_example = sum.skipped_example.take().or(page.skipped_example);
    }

    /// "5 circuits matched, 3 changed, 1 already as requested, 1 refused".
    fn text(&self, dry_run: bool) -> String {
        self.text_with(
            ["changed", "would change", "refused", "would be refused"],
            dry_run,
        )
    }

    /// `verbs`: for changed and for refused circuits, each also for a dry run.
    fn text_with(&self, verbs: [&str; 4], dry_run: bool) -> String {
        let Self {
            matched,
            changed,
            refused,
            ..
        } = *self;
        let [prefix, change, refuse] = match dry_run {
            true => ["dry run: ", verbs[1], verbs[3]],
            false => ["", verbs[0], verbs[2]],
        };
        let circuits = format::count(matched, "circuit");
        let mut text = format!("{prefix}{circuits} matched, {changed} {change}");
        let unchanged = matched.saturating_sub(changed + refused);
        if unchanged > 0 {
            text += &format!(", {unchanged} already as requested");
        }
        if refused > 0 {
            text += &format!(", {refused} {refuse}");
        }
        text
    }

    /// An error if the options do not fit all circuits.
    fn check(&self) -> CommandResult {
        let refused = self.refused + self.removed.refused;
        if refused == 0 {
            return Ok(());
        }
        let circuits = format::count(refused, "circuit");
        let text = format!("the new options do not fit the other options of {circuits}");
        Err(CommandError::general(text).with_hint("`brama configure NAME` with the same options says why"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_result_says_what_happened_to_each_circuit() {
        let text = |matched, changed, refused, dry_run| {
            let result = BulkResult {
                matched,
                changed,
                refused,
                ..BulkResult::default()
            };
            result.text(dry_run)
        };
        assert_eq!(text(1, 1, 0, false), "1 circuit matched, 1 changed");
        assert_eq!(
            text(6, 3, 1, false),
            "6 circuits matched, 3 changed, 2 already as requested, 1 refused"
        );
        assert_eq!(
            text(4, 3, 1, true),
            "dry run: 4 circuits matched, 3 would change, 1 would be refused"
        );
    }
}
