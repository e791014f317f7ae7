// The servers of a store that runs `kvfs server`: their state, their disks, and the command that adds one.
import { html, nothing } from './view.js';
import { get } from './api.js';
import { ask } from './dialog.js';
import { diskId, isAway } from './node.js';
import { count } from './text.js';
import { copyable } from './widgets.js';

/** @typedef {Admin.NodeInfo} Disk */
/** @typedef {Admin.Server} Server */

/**
 * Returns the name of a disk's server, or `undefined` for a separate role.
 * @param {Disk} node
 */
const serverOf = node => diskId(node.addr)?.server;

/**
 * Returns whether the store consists of servers. Other stores do not have the list of servers.
 * @param {Disk[]} nodes
 */
export const areServers = nodes => nodes.some(serverOf);

/**
 * Fetches the list of servers, if the store has one.
 * @param {Disk[]} nodes
 */
export const list = async nodes => (areServers(nodes) ? (await get('servers')).servers : []);

/**
 * Returns a disk as its server sees it, or `undefined` if that server is down or the node belongs to none.
 * @param {Disk} node
 * @param {Server[]} servers
 */
export const mountOf = (node, servers) =>
  servers.find(server => server.name === serverOf(node))?.mounts.find(mount => mount.slot === diskId(node.addr)?.slot);

/**
 * Returns how many servers and disks are up, as a headline.
 * @param {Disk[]} nodes
 * @param {Server[]} servers
 */
export function summary(nodes, servers) {
  /** @type {(up: number, all: number, noun: string) => string} */
  const some = (up, all, noun) => (up === all ? count(all, noun) : `${up} of ${count(all, noun)}`);
  const disks = some(nodes.filter(node => !isAway(node)).length, nodes.length, 'disk');
  if (servers.length === 0) return `${disks} up`;
  return `${some(servers.filter(server => server.is_up).length, servers.length, 'server')} and ${disks} are up`;
}

/**
 * Returns a heading and the disks for each server. Nodes that belong to no server come last.
 * @param {Disk[]} nodes
 * @param {Server[]} servers
 */
export function byServer(nodes, servers) {
  // The status and the list come from two requests, so each can have a server that the other lacks.
  const names = new Set([...servers.map(server => server.name), ...nodes.flatMap(node => serverOf(node) ?? [])]);
  const groups = [...names]
    .sort((a, b) => a.localeCompare(b, 'en', { numeric: true }))
    .map(name => {
      const disks = nodes.filter(node => serverOf(node) === name);
      return [
        heading(
          name,
          disks,
          servers.find(it => it.name === name),
        ),
        disks,
      ];
    });
  const others = nodes.filter(node => !serverOf(node));
  return others.length ? [...groups, ['Other nodes', others]] : groups;
}

/**
 * @param {string} name
 * @param {Disk[]} disks
 * @param {Server} [server]
 */
function heading(name, disks, server) {
  const domains = new Set(disks.map(disk => disk.domain).filter(domain => domain && domain !== name));
  const facts = [
    server?.address,
    count(disks.length, 'disk'),
    server && roleOf(server),
    server?.version && `version ${server.version.replace(/ \(level \d+\)/, '')}`,
    domains.size > 0 && `domain ${[...domains].join(', ')}`,
  ];
  return html`<span class="server"><strong>${name}</strong>
    ${server ? html`<span class=${server.is_up ? '' : 'risk'}>${server.is_up ? 'up' : 'down'}</span>` : nothing}
    ${facts.filter(Boolean).map(fact => html`<span>${fact}</span>`)}</span>`;
}

/**
 * Returns the role of a server for the metadata, in the words of `kvfs cluster list`.
 * @param {Server} server
 */
function roleOf({ coordinator }) {
  if (!coordinator) return undefined;
  if (coordinator.leader) return 'metadata leader';
  return coordinator.voter ? 'metadata voter' : 'metadata learner';
}

/** Shows the command that adds a server. The console never gets the cluster secret. */
export async function add() {
  const title = 'Add a server';
  try {
    const { join } = await get('servers');
    const isLoopback = /^(127\.|localhost:|\[::1\]:)/.test(join);
    ask({
      title,
      body: html`<p>Run this on the new machine, with the mount points of its disks:</p>
        ${copyable(`KVFS_CLUSTER_SECRET=… kvfs server --join ${join} DISK...`)}
        <p>To get the command with the secret, run <code>kvfs cluster token</code> on a server of this cluster.
          With <code>--name NAME</code>, it prints all settings for the new server.</p>
        ${
          isLoopback
            ? html`<p class="risk">Other machines cannot reach ${join}. For them, restart this server with
          another <code>--cluster-addr</code>.</p>`
            : nothing
        }
        <p class="soft">The server appears on this page when it has joined. Data moves to its disks by itself.</p>`,
    });
  } catch (error) {
    ask({ title, body: html`<p class="risk" role="alert">${/** @type {Error} */ (error).message}</p>` });
  }
}
