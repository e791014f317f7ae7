// How data nodes are described on all pages.
import { html } from './view.js';
import { state } from './state.js';
import { count } from './text.js';

/** Returns the nodes of each failure domain, by its name. */
export function byDomain(nodes) {
  const domains = new Map();
  for (const node of nodes) {
    const name = node.domain || 'no domain';
    domains.set(name, [...domains.get(name) ?? [], node]);
  }
  return [...domains].sort(([a], [b]) => a.localeCompare(b, 'en', { numeric: true }));
}

/**
 * Returns the server and the slot in the address of a disk, or `undefined` for any other text.
 * @param {string} address For example `2.a.kvfs:9002`.
 */
export function diskId(address) {
  const parts = /^(\d+)\.([a-z0-9-]+)\.kvfs:9002$/.exec(address);
  return parts ? { server: parts[2], slot: Number(parts[1]) } : undefined;
}

/** @type {(server: string, slot: number) => string} The inverse of `diskId`. */
export const addressOf = (server, slot) => `${slot}.${server}.kvfs:9002`;

/**
 * Returns a name such as `a:/mnt/d2` for the address of a disk. Any other text stays as it is.
 * @param {string} address
 */
export function diskName(address) {
  const id = diskId(address);
  if (!id) return address;
  return state.status?.nodes.find(node => node.addr === address)?.disk ?? `${id.server}:disk${id.slot}`;
}

export const isAway = node => node.lost || node.health !== 'Up';

/** Returns whether a node probably has a new disk. It is also possible that the old one is not mounted. */
export const hasNewDisk = node => ['empty', 'new'].includes(node.directory);

/** Returns whether a node answers with the disk of another node, or with an older state of its own. */
export const hasOtherDisk = node => node.directory === 'other';

/** Returns the status's warning with this code about a node, if there is one. */
export const warningOf = (node, code) => state.status?.warnings?.find(it => it.code === code && it.subject === node.addr);

/** Returns whether a node accepts no new data. Its file system still has a reserve then. */
export const isFull = node => Boolean(warningOf(node, 'node-full'));

/** Returns the state of a node in a few words. */
export function stateOf(node) {
  if (node.mount?.condition === 'detached') return 'detached';
  if (node.mount?.condition === 'not-mounted') return 'not mounted';
  if (hasNewDisk(node)) return node.directory === 'empty' ? 'empty disk' : 'other disk';
  if (node.lost) return 'lost';
  if (node.health === 'Down') return 'down';
  if (node.health === 'Suspect') return 'does not respond';
  if (node.state === 'Draining') return 'draining';
  return isFull(node) ? 'full' : 'up';
}

/** Returns the part of the disk that is used, from 0 to 1. */
export const used = node => (node.total_bytes ? 1 - node.free_bytes / node.total_bytes : 0);

export const bar = node => html`<span class="fill" aria-hidden="true">
  <i .style=${`width:${(used(node) * 100).toFixed(1)}%`}></i></span>`;

/** Returns how many nodes are up, as a headline. */
export function summary(nodes) {
  const up = nodes.filter(node => !isAway(node)).length;
  return up === nodes.length ? `${count(up, 'disk is', 'disks are')} up` : `${up} of ${nodes.length} disks are up`;
}
