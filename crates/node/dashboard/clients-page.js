// The pages of the fleet: all clients, and one service with its dependencies.

import { circuitPage } from "./api.js";
import { Badge, useHealth } from "./badge.js";
import { Name } from "./dialog.js";
import { InDoubt } from "./doubt.js";
import { FLEET_INTERVAL_MS, Missing, Period, Services, Share, callColumns, clientKey, hostName, isComplete, marked, serviceLink, serviceText, worstFirst } from "./fleet.js";
import { ago, clock, counted, number, visible } from "./format.js";
import { keyOf } from "./model.js";
import { useSwitch } from "./parameters.js";
import { usePolled } from "./poll.js";
import { WORST_FIRST } from "./state.js";
import { table } from "./table.js";
import { html, useContext, useEffect, useMemo } from "./ui.js";

/** @typedef {import("./live.js").Live} Live */
/** @typedef {import("./types.js").ClientList} ClientList */

/** The number of clients that a page shows at first, and the most that the node returns. */
const [FIRST_CLIENTS, MAX_CLIENTS] = [100, 10_000];
/** The pause between two requests for all clients of a large fleet. */
const SLOW_INTERVAL_MS = 30_000;

/** @param {{ live: Live }} props */
export function ClientsPage({ live }) {
  useEffect(() => live.show(null), []);
  const { list, problem, showAll } = useClients({});
  return html`
    <main>
      <h1>Clients</h1>
      <${Missing} coverage=${list?.coverage} problem=${problem} />
      ${!list && !problem && html`<p class="note">Loading...</p>`}
      ${list?.total === 0 && isComplete(list.coverage) && html`<p class="note">No client is connected.</p>`}
      ${list && list.services.length > 0 && html`
        <p class="note">${counted(list.total, "client")}.</p>
        <section><h2>Services</h2><${Period} header=${list.header} /><${Services} header=${list.header} services=${list.services} /></section>
        <${Replicas} list=${list} showAll=${showAll} withService />
      `}
    </main>
  `;
}

/** @param {{ live: Live, service: string }} props */
export function ServicePage({ live, service }) {
  useEffect(() => live.show(null), []);
  const { list, problem, showAll } = useClients({ service });
  /** @type {{ data?: import("./types.js").DependencyList, problem?: string }} */
  const uses = usePolled(() => `/v1/dependencies?${new URLSearchParams({ service })}`, FLEET_INTERVAL_MS);
  return html`
    <main>
      <h1>Service <bdi>${serviceText(service)}</bdi></h1>
      <${Missing} coverage=${list?.coverage} problem=${problem ?? uses.problem} />
      ${!list && !problem && html`<p class="note">Loading...</p>`}
      ${list?.total === 0 && isComplete(list.coverage) && html`<p class="note">No replica of this service is connected.</p>`}
      ${list && list.services.length > 0 && html`
        <p class="note">${counted(list.total, "replica")}.</p>
        ${uses.data && html`<${Dependencies} ...${uses.data} />`}
        <${Replicas} list=${list} showAll=${showAll} />
      `}
    </main>
  `;
}

/** @param {{ service?: string }} filter */
function useClients(filter) {
  const [showsAll, setShowsAll] = useSwitch("all");
  const limit = showsAll ? MAX_CLIENTS : FIRST_CLIENTS;
  const path = () => `/v1/clients?${new URLSearchParams({ ...filter, limit: String(limit) })}`;
  /** @type {{ data?: ClientList, problem?: string }} */
  const { data, problem } = usePolled(path, showsAll ? SLOW_INTERVAL_MS : FLEET_INTERVAL_MS);
  return { list: data, problem, showAll: showsAll ? undefined : () => setShowsAll(true) };
}

/** @param {{ list: ClientList, showAll?: () => void, withService?: boolean }} props */
function Replicas({ list, showAll, withService }) {
  const { header, clients, total } = list;
  // The page is drawn every second, and can have thousands of rows.
  const rows = useMemo(() => {
    /** @type {import("./table.js").Column<import("./types.js").Client>[]} */
    const columns = [
      ["Host", hostName],
      ["Service", serviceLink, "text"],
      ...callColumns(header),
      ["Version", ({ version }) => (version ? html`<bdi>${visible(version)}</bdi>` : null), "text"],
      ["Token", ({ token }) => token || null, "text"],
      ["Node", ({ node_id: id }) => id],
      ["Last contact", ({ last_contact_at: at }) => ago(Date.parse(header.cluster_time) - Date.parse(at))],
      ["Dropped outcomes", ({ dropped_outcomes: count }) => marked(count)],
    ];
    return table("Replicas", columns.filter(([name]) => withService || name !== "Service"), worstFirst(clients), clientKey);
  }, [list]);
  if (total === 0) return null;
  return html`
    <section>
      <h2>Replicas</h2>
      <${Period} header=${header} />
      ${rows}
      ${total > clients.length && html`
        <p class="note">
          These are ${number(clients.length)} of ${number(total)}, the worst first.${" "}
          ${showAll && html`<button class="link" onClick=${showAll}>Show all</button>`}
        </p>
      `}
    </section>
  `;
}

/** @param {import("./types.js").DependencyList} props */
function Dependencies({ header, dependencies, total }) {
  const healthOf = useHealth(dependencies.map(({ name }) => name));
  const doubt = useContext(InDoubt);
  const place = (/** @type {import("./types.js").Dependency} */ { name }) => WORST_FIRST.indexOf(healthOf(name)?.condition ?? "healthy");
  return html`
    <section>
      <h2>Dependencies</h2>
      <${Period} header=${header} />
      ${table("Dependencies", [
        ["Circuit", ({ name }) => html`<a href=${circuitPage(name)}><${Name} name=${name} /></a>`],
        ["Condition", ({ name, state }) => (state === "unspecified" ? "not registered" : healthOf(name)?.condition && html`<${Badge} condition=${healthOf(name)?.condition} />`)],
        ["Unsuccessful now, all services", ({ name }) => {
          const share = healthOf(name)?.unsuccessful;
          return share === undefined || doubt ? null : html`<${Share} share=${share} />`;
        }],
        ["Incident since", ({ incident }) => incident && clock(incident.started_at)],
        ["Replicas", ({ replicas }) => number(replicas)],
        ...callColumns(header),
      ], worstFirst(dependencies).sort((a, b) => place(a) - place(b)), ({ name }) => keyOf(name))}
      ${total > dependencies.length && html`<p class="note">These are ${number(dependencies.length)} of ${number(total)}.</p>`}
    </section>
  `;
}
