// The page of the cluster: its nodes, and the policy of all circuits.

import { Audit } from "./audit.js";
import { InDoubt, contactText } from "./doubt.js";
import { bytes, counted, duration, number, visible } from "./format.js";
import { effectiveValues, originText, setValues, valuesOf } from "./policy.js";
import { usePolled } from "./poll.js";
import { problemsOf } from "./problems.js";
import { ActionButtons } from "./rights.js";
import { html, unbroken, useContext, useEffect } from "./ui.js";

/** @typedef {import("./types.js").ClusterNode} ClusterNode */
/** @typedef {import("./types.js").EffectivePolicy} EffectivePolicy */
/** @typedef {import("./types.js").Profile} Profile */
/** @typedef {import("./types.js").Selector} Selector */

const INTERVAL_MS = 2_000;
/** A node that is this many log entries behind is up to date: the nodes do not answer at once. */
const NORMAL_LAG = 1_000;

/** @type {Record<string, string>} */
const DISKS = { ok: "ok", low: "almost full", slow: "does not respond", full: "full", unspecified: "unknown" };

/**
 * @typedef {{ policy: EffectivePolicy, own?: object, origins?: import("./policy.js").Origin[], limits?: Record<string, number>,
 *   global?: { inactive_threshold_ms?: number, configured_inactive_threshold_ms?: number } }} Config
 *
 * @param {{ live: import("./live.js").Live, version: number }} props `version` changes when
 *   something was changed on this page.
 */
export function ClusterPage({ live, version }) {
  useEffect(() => live.show(null), []);
  // Each is read by itself: a node without a majority can answer only the first.
  /** @type {{ data?: import("./types.js").NodeList, problem?: string }} */
  const { data: list, problem } = usePolled(() => "/v1/nodes", INTERVAL_MS);
  /** @type {{ data?: Config, problem?: string }} */
  const config = usePolled(() => "/v1/policy?consistency=local", INTERVAL_MS, version);
  /** @type {{ data?: { profiles: Profile[] } }} */
  const { data: { profiles } = { profiles: [] } } = usePolled(() => "/v1/profiles?consistency=local", INTERVAL_MS, version);
  const doubt = useContext(InDoubt);
  const missing = config.problem ? `Not known. ${config.problem}` : doubt ? "Not known." : "Loading...";
  return html`
    <main>
      <h1>Cluster</h1>
      ${problem && html`<p class="problem">The state of the nodes is not known. ${problem}</p>`}
      ${!list && !problem && html`<p class="note">Loading...</p>`}
      ${list && !problem && html`
        <${Summary} ...${list} />
        <table class="nodes cards" aria-label="Nodes">
          <thead>
            <tr>${["Node", "Role", "Address", "Log", "State", "Disk", "Subscribers", "Version"].map((name) => html`<th scope="col">${name}</th>`)}</tr>
          </thead>
          <tbody>${list.nodes.map((node) => html`<${NodeRow} key=${node.node_id} node=${node} nodes=${list.nodes} />`)}</tbody>
        </table>
      `}
      ${config.data ? html`<${Defaults} config=${config.data} />` : html`<section><h2>Policy of all circuits</h2><p class="note">${missing}</p></section>`}
      ${profiles.length > 0 && html`<${Profiles} profiles=${profiles} />`}
      <${Audit} version=${version} />
    </main>
  `;
}

/** @param {ClusterNode[]} nodes */
function leaderOf(nodes) {
  const leaders = nodes.flatMap(({ status }) => (status?.role === "leader" ? [status] : []));
  return leaders.find((status) => status.has_quorum) ?? leaders.find((status) => status.problems?.some(({ kind }) => kind === "stalled"));
}

/** @param {import("./types.js").NodeList} props */
function Summary({ nodes, contact }) {
  const answering = nodes.flatMap(({ status }) => status ?? []);
  const leader = contact === "no_majority" ? undefined : leaderOf(nodes);
  const [known] = answering;
  const levels = answering.map((status) => status.newest_feature_level);
  const canUpgrade = answering.length === nodes.length && Math.min(...levels) > (known?.feature_level ?? 0);
  const text = leader
    ? `Node ${leader.header.node_id} is the leader. ${counted(leader.circuits, "circuit")}, feature level ${leader.feature_level}.`
    : "No leader is known. Circuits cannot change until a majority of the nodes is in contact.";
  return html`
    ${contact !== "current" && html`<p class="problem">${contactText(contact)} ${number(answering.length)} of ${counted(nodes.length, "node")} ${answering.length === 1 ? "answers" : "answer"}.</p>`}
    <p class=${leader ? "" : "problem"}>${text}</p>
    ${problemsOf({ nodes, contact }).map(({ summary, message }) => message && html`<p class="banner warning"><strong><bdi>${summary}</bdi></strong><br /><bdi>${message}</bdi></p>`)}
    ${answering.flatMap(({ header, warnings }) => warnings.map((text) => html`<p class="problem">Node ${header.node_id}: ${text}.</p>`))}
    ${canUpgrade && html`<p>All nodes support feature level ${Math.min(...levels)}. <code>brama cluster upgrade</code> enables it.</p>`}
  `;
}

/** @param {{ node: ClusterNode, nodes: ClusterNode[] }} props */
function NodeRow({ node, nodes }) {
  const { node_id: id, client_address: address, voter, status, problem } = node;
  const link = html`<a href=${`${location.protocol}//${address}/cluster`}>${address}</a>`;
  if (!status) {
    return html`<tr class="problem"><th scope="row" data-label="Node">${id}</th><td>${voter ? "" : "learner"}</td><td>${link}</td><td colspan="5">${problem}</td></tr>`;
  }
  const leader = leaderOf(nodes);
  const lag = leader ? leader.committed_index - status.applied_index : 0;
  const differs = nodes.some(({ status }) => status?.members.some((member) => member.node_id === id && member.compared?.equal === false));
  return html`
    <tr>
      <th scope="row" data-label="Node">${id}</th>
      <td>${status.role}${!status.has_quorum && html`<span class="problem">, no quorum</span>`}</td>
      <td>${link}</td>
      <td data-label="Log">${lag > NORMAL_LAG ? `${number(lag)} entries behind` : leader && status.has_quorum ? "up to date" : "not known"}</td>
      <td data-label="State" class=${differs ? "problem" : ""}>${differs ? "differs from another node" : status.has_quorum ? "equal" : "not known"}</td>
      <td data-label="Disk" class=${status.disk === "ok" ? "" : "problem"}>
        ${DISKS[status.disk] ?? status.disk}${status.disk_free_bytes !== undefined && unbroken(`, ${bytes(status.disk_free_bytes)} free`)}
      </td>
      <td class="figure" data-label="Subscribers">${number(status.subscribers)}</td>
      <td class="figure" data-label="Version">${status.version}</td>
    </tr>
  `;
}

/** @param {{ config: Config }} props */
function Defaults({ config }) {
  const { policy, global, limits } = config;
  const fields = Object.keys(config.own ?? {});
  const options = valuesOf(policy, []).flatMap(([, values]) => values.map(({ option }) => option));
  const own = options.filter(({ field }) => fields.includes(field)).map(({ name }) => name);
  const idle = global?.inactive_threshold_ms;
  const configured = global?.configured_inactive_threshold_ms ?? 0;
  return html`
    <section>
      <h2>Policy of all circuits</h2>
      <p>
        It applies where a circuit sets no value of its own.
        ${idle !== undefined && ` Circuits that are not used for ${duration(idle)} are removed.`}
        ${configured > (idle ?? 0) && ` Those that an operator has configured stay for ${duration(configured)}.`}
        ${limits && ` The cluster holds up to ${number(limits.max_circuits)} circuits.`}
      </p>
      <table class="policy">
        <thead><tr><th scope="col">Option</th><th scope="col">Value</th><th scope="col">From</th></tr></thead>
        <tbody>${effectiveValues(policy, own).map(({ option, text }) => html`<tr><th scope="row"><code>${option.name}</code> <small>${option.label}</small></th><td>${text}</td><td><bdi>${originText(config.origins, option.name)}</bdi></td></tr>`)}</tbody>
      </table>
      <${ActionButtons} buttons=${[[{ kind: "defaults", policy, own }, "Change policy..."]]} />
    </section>
  `;
}

/** @param {{ profiles: Profile[] }} props */
function Profiles({ profiles }) {
  return html`
    <section>
      <h2>Profiles</h2>
      <p>Policies for many circuits. <code>brama profile</code> changes them.</p>
      <table>
        <thead><tr>${["Profile", "Circuits", "Options"].map((name) => html`<th scope="col">${name}</th>`)}</tr></thead>
        <tbody>
          ${profiles.map(({ name, base, bindings, policy, origins }) => html`
            <tr>
              <th scope="row"><bdi>${visible(name)}</bdi>${base !== undefined && html`<br /><small>based on <bdi>${visible(base)}</bdi></small>`}</th>
              <td>${bindings.map((binding) => html`<div>${selected(binding)}</div>`)}</td>
              <td>${setValues(policy).map(({ option, text }) => html`<div>${option.label}: ${text} <small><bdi>${originText(origins, option.name)}</bdi></small></div>`)}</td>
            </tr>
          `)}
        </tbody>
      </table>
    </section>
  `;
}

/**
 * The conditions of a selector: `scope shop, team = pay*`.
 * @param {Selector} selector
 */
function selected({ scope, identifier, metadata = {} }) {
  const conditions = [
    scope === "" ? "no scope" : scope !== undefined && `scope ${visible(scope)}`,
    identifier !== undefined && `name ${visible(identifier)}`,
    ...Object.entries(metadata).map(([key, pattern]) => `${visible(key)} = ${visible(pattern)}`),
  ];
  return conditions.filter(Boolean).join(", ") || "all circuits";
}
