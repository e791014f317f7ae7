// The servers of a store that runs `kvfs server`: their state, their disks, and how to add either.
import { html, nothing } from './view.js';
import { get } from './api.js';
import { ask } from './dialog.js';
import { addressOf, diskId, isAway } from './node.js';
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
 * Returns a heading, the disks and the unused disks of each server. Nodes that belong to no server come last.
 * @param {Disk[]} nodes
 * @param {Server[]} servers
 * @param {(name: string) => unknown} buttonOf
 */
export function byServer(nodes, servers, buttonOf) {
  // The status and the list come from two requests, so each can have a server that the other lacks.
  const names = new Set([...servers.map(server => server.name), ...nodes.flatMap(node => serverOf(node) ?? [])]);
  const groups = [...names]
    .sort((a, b) => a.localeCompare(b, 'en', { numeric: true }))
    .map(name => {
      const disks = nodes.filter(node => serverOf(node) === name);
      const server = servers.find(it => it.name === name);
      const button = names.size > 1 ? buttonOf(name) : nothing;
      return [heading(name, disks, server, button), disks, server ? unusedDisks(server, disks) : []];
    });
  const others = nodes.filter(node => !serverOf(node));
  return others.length ? [...groups, ['Other nodes', others]] : groups;
}

/**
 * Returns the disks that a server was started with, and that are not in the store. A removed disk is one of them.
 * @param {Server} server
 * @param {Disk[]} disks
 */
const unusedDisks = ({ name, mounts }, disks) =>
  mounts
    .filter(({ slot }) => slot > 0 && !disks.some(disk => diskId(disk.addr)?.slot === slot))
    .map(mount => ({ addr: addressOf(name, mount.slot), disk: `${name}:${mount.path}`, mount }));

/**
 * @param {string} name
 * @param {Disk[]} disks
 * @param {Server | undefined} server
 * @param {unknown} button
 */
function heading(name, disks, server, button) {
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
    ${facts.filter(Boolean).map(fact => html`<span>${fact}</span>`)}${button}</span>`;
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

/** Explains how a server gets another disk, which only its machine can do. */
export const addDisk = () =>
  ask({
    title: 'Add a disk',
    body: html`<ol class="steps">
        <li>Format the disk with ext4 or XFS, mount it, and let the server's user write to it.</li>
        <li>Add its mount point to <code>KVFS_DISKS</code>, or to the arguments of <code>kvfs server</code>.</li>
        <li>Restart that server. With three or more servers, first check that the others can manage without it:</li>
      </ol>
      ${copyable('kvfs cluster check --without SERVER --wait 10m')}
      <p class="soft">The disk then appears on this page, and data moves to it by itself.</p>`,
  });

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
