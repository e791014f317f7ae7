// The data nodes. Each action shows what it will do before it does it.
import { html, nothing } from './view.js';
import { may } from './caller.js';
import { ask, field } from './dialog.js';
import { command, flag } from './names.js';
import { bar, byDomain, hasNewDisk, hasOtherDisk, isAway, stateOf, summary } from './node.js';
import * as repair from './repair.js';
import { admin } from './requests.js';
import * as servers from './servers.js';
import { state } from './state.js';
import { count, number, sentence, size } from './text.js';
import { lookOf, prose } from './widgets.js';

export async function open({ parts }) {
  const [addr] = parts;
  if (!state.status) await refresh();
  let known = await servers.list(state.status.nodes).catch(() => []);
  const follow = async () => { known = await servers.list(state.status.nodes); };
  // The row exists once the page is drawn.
  if (addr) setTimeout(() => document.querySelector('.list .chosen')?.scrollIntoView({ block: 'center' }));
  return { view: () => view(known, addr), follow };
}

const diskCommand = (verb, { addr, disk }, ...more) => command(disk ? 'kvfs disk' : 'kvfs node', verb, disk ?? addr, more.flat());

/**
 * Returns the command that removes a disk. The last disk of a server is removed together with that server.
 * @param {{ addr: string, disk?: string }} node
 */
function removeCommand(node) {
  const server = node.disk?.split(':')[0];
  const own = state.status.nodes.filter(other => other.disk?.startsWith(`${server}:`));
  return own.length === 1 ? command('kvfs cluster remove', server) : diskCommand('remove', node);
}

const refresh = async () => {
  state.status = await admin('GET', 'status');
};

/** Returns what repairs would do after a change of the nodes, as text and a table. */
function describe(effect, plan) {
  const rows = plan.nodes.filter(node => node.copies > 0).map(node => html`<tr>
    <td>to ${state.status.nodes.find(it => it.addr === node.addr)?.disk ?? node.addr}</td>
    <td class="number">${count(node.copies, 'file')}</td>
    <td class="number">${size(node.copy_bytes)}</td>
  </tr>`);
  const isIdle = plan.copies + plan.waiting === 0;
  return html`<p>${effect}</p>
    ${rows.length ? html`<table class="plan">
      <caption>${size(plan.copy_bytes)} will be copied:</caption><tbody>${rows}</tbody></table>` : nothing}
    ${isIdle ? html`<p>Nothing has to be copied.</p>` : nothing}
    ${plan.waiting ? html`<p class="risk">${count(plan.waiting, 'chunk')} will lack a copy or shard, because
      there are too few disks. Add a disk first.</p>` : nothing}
    ${plan.unreadable ? html`<p class="risk">${count(plan.unreadable, 'chunk')} could not be read any
      longer.</p>` : nothing}`;
}

/** Opens the preview of a change: what it does in general, and what that means here. */
async function preview({ title, whatIf, effect, action, command, run }) {
  ask({ title, body: html`<p class="soft">Computing what will happen…</p>` });
  try {
    const plan = await admin('POST', 'repair/plan', whatIf);
    ask({
      title,
      body: describe(effect, plan),
      action: plan.copies ? `${action}: copy ${size(plan.copy_bytes)}` : action,
      command,
      run: () => run().then(refresh),
    });
  } catch (error) {
    ask({ title, body: html`<p class="risk">${error.message}</p>` });
  }
}

const drain = ({ addr, disk }) => preview({
  title: `Drain ${disk ?? addr}?`,
  whatIf: { drain: [addr] },
  effect: `Everything on this disk moves to the others. Clients can read and write all the time. After that, you can
    remove the disk.`,
  action: `Drain ${disk ?? addr}`,
  command: diskCommand('drain', { addr, disk }),
  run: () => admin('POST', 'dns/drain', { addr, drain: true }).catch(error => {
    if (error.code !== 'stripes-too-wide' || !disk) throw error;
    explainConversion({ addr, disk });
  }),
});

/**
 * Explains that the objects need a narrower erasure code before a disk can leave, and shows the command for that.
 * @param {{ addr: string, disk: string }} node
 */
const explainConversion = node => ask({
  title: `${node.disk} is needed for the erasure code`,
  body: html`<p>Some objects have more shards than disks would remain, so the drain has not begun. Add another disk
    first, or run the command below. It shows how the objects can be converted to fit on fewer disks.</p>`,
  command: removeCommand(node),
});

const lose = ({ addr, disk }) => preview({
  title: `Continue without ${disk ?? addr}?`,
  whatIf: { lose: [addr] },
  effect: `Choose this if the disk will be offline for a long time. The store rebuilds its copies on the other disks now. If
    the disk returns with its data, its copies are used again.`,
  action: `Continue without ${disk ?? addr}`,
  command: diskCommand('lose', { addr, disk }),
  run: () => admin('POST', 'dns/lose', { addr }),
});

const reuse = ({ addr, disk }) => ask({
  title: `Use ${disk ?? addr} again?`,
  body: html`<p>The disk gets new data again, and keeps what it still has.</p>`,
  action: `Use ${disk ?? addr} again`,
  command: diskCommand('drain', { addr, disk }, '--undo'),
  run: () => admin('POST', 'dns/drain', { addr, drain: false }).then(refresh),
});

/** @typedef {{ addr: string, disk: string }} ServerDisk */

/** @param {ServerDisk} node */
const detach = node => ask({
  title: `Detach ${node.disk}?`,
  body: html`<p>The server stops using this disk and keeps running, so that you can unmount the disk. The disk keeps its
    data. The store refuses if some objects exist only on this disk.</p>`,
  action: `Detach ${node.disk}`,
  command: diskCommand('detach', node),
  run: async () => {
    const change = await admin('POST', 'servers/detach', { addr: node.addr });
    await refresh();
    explainDetached(node, change);
  },
});

/** @param {Admin.Mount} mount */
const machineOf = ({ swap }) =>
  swap === 'container' || swap === 'kubernetes' ? "the container's host, with the disk's path there" : 'its machine';

/**
 * Shows the command that unmounts a disk that was just detached, and warns if uploads now fail.
 * @param {ServerDisk} node
 * @param {Admin.DiskChange} change
 */
function explainDetached(node, { disk: mount, stops_uploads }) {
  const point = mount.shared_mount_point ?? mount.mount_point;
  if (!point && !stops_uploads) return;
  ask({
    title: `${node.disk} is detached`,
    body: html`${stops_uploads ? html`<p class="risk">Without this disk, too few disks are up, so uploads fail.</p>` : nothing}
      ${mount.shared_mount_point ? html`<p class="risk">Make sure that nothing needs the other files on ${point}.</p>` : nothing}
      ${point ? html`<p>To take the disk out, run the command below on ${machineOf(mount)}.</p>` : nothing}`,
    command: point && command('umount', !mount.is_released && '-l', point),
  });
}

/** @param {ServerDisk} node */
const attach = node => ask({
  title: `Attach ${node.disk}?`,
  body: html`<p>The server checks this disk, and then uses it again with its data. The disk must be mounted.</p>`,
  action: `Attach ${node.disk}`,
  command: diskCommand('attach', node),
  run: () => admin('POST', 'servers/attach', { addr: node.addr }).then(refresh),
});

/** Returns what a new disk means for the data. It promises only what the health report says. */
function lossOf({ data }) {
  if (data.unreadable) {
    return html`<p class="risk">${count(data.unreadable, 'chunk has', 'chunks have')} no copy on the other disks. If the
      old disk can still be read, cancel, and mount it again.</p>`;
  }
  // All other reasons mean that the store does not know yet whether something is missing.
  const counted = ['critical', 'reduced', 'too-few-nodes', 'unreachable', 'half-away'];
  const isKnown = data.reasons.every((_, nth) => counted.includes(data.reason_codes[nth]));
  return isKnown
    ? html`<p><strong>No data is lost.</strong> The other disks have a copy of everything that was on the old disk.</p>`
    : html`<p>The store has not checked yet whether the other disks have a copy of everything.</p>`;
}

const useNewDisk = node => ask({
  title: `Use the new disk of ${node.disk ?? node.addr}?`,
  body: () => html`${lossOf(state.status)}
    <p>${node.copies
      ? `The old disk had ${count(node.copies, 'copy', 'copies')}, ${size(node.copy_bytes)}. The store creates them
          again from the copies on other disks.`
      : 'The new disk gets its share of the data.'}</p>
    <p class="soft">If you have not changed the disk, the old one is probably not mounted. Then cancel, and mount
      it.</p>`,
  action: 'Use the new disk',
  command: diskCommand('replace', node),
  run: () => replace(node),
});

const useOtherDisk = node => ask({
  title: `Use the current disk of ${node.disk ?? node.addr}?`,
  body: () => html`<p>This is not the disk that the server had before. If you still have the old one, use that
    instead.</p>
    ${lossOf(state.status)}
    <p>Files on the current disk are used if they are intact. The others are created again.</p>`,
  action: 'Use the current disk',
  command: diskCommand('replace', node),
  run: () => replace(node),
});

async function replace(node) {
  await admin('POST', 'dns/replace', { addr: node.addr });
  repair.follow(node);
  await refresh();
}

const remove = ({ addr, disk }) => ask({
  title: `Remove ${disk ?? addr}?`,
  body: html`<p>The disk is empty. The store forgets it, and you can take it out of service.</p>`,
  action: `Remove ${disk ?? addr}`,
  command: removeCommand({ addr, disk }),
  run: () => admin('DELETE', `dns?addr=${encodeURIComponent(addr)}`).then(refresh),
});

const relabel = node => ask({
  title: `Labels of ${node.disk ?? node.addr}`,
  body: html`<p>The copies of a file go to different domains. Existing ones move when the disks have not changed for a
      while.</p>
    ${field('domain', 'Domain: what fails together, such as a rack', { value: node.domain, isOptional: true })}
    ${field('class', 'Storage class', { value: node.class, isOptional: true })}
    ${field('weight', 'Weight: its share of the load', { value: node.weight })}`,
  action: 'Save',
  command: fields => diskCommand('relabel', node, ...Object.entries(fields).map(([name, value]) =>
    (value ? flag(`--${name}`, value) : `--${name}=`))),
  run: async fields => {
    const labels = { ...fields, weight: Number(fields.weight) };
    await admin('PUT', `dns/labels?addr=${encodeURIComponent(node.addr)}`, labels);
    await refresh();
  },
});

const add = () => ask({
  title: 'Add a data node',
  body: html`<p>Start it first, with <code>kvfs dn</code> and the secret of this cluster.</p>
    ${field('addr', 'Address', { example: 'dn4:8080' })}`,
  action: 'Show what will move',
  command: ({ addr }) => command('kvfs node add', addr || 'ADDRESS'),
  run: ({ addr }) => preview({
    title: `Add ${addr}?`,
    whatIf: { add: [addr] },
    effect: 'The disk gets its share of the data. Clients can read and write all the time.',
    action: `Add ${addr}`,
    command: command('kvfs node add', addr),
    run: () => admin('POST', 'dns', { addr }),
  }),
});

/**
 * Returns whether a node's empty directory seems to be a mount point without its disk.
 * @param {{ directory?: string, mount?: Admin.Mount }} node
 */
const isUnmounted = node => hasNewDisk(node) && Boolean(node.mount?.doubt);

/**
 * Returns whether a node has a new disk that its server can use. Like `kvfs disk replace`, this refuses a bare mount
 * point, because the data would fill the system disk.
 * @param {{ directory?: string, mount?: Admin.Mount }} node
 */
const canUseNewDisk = node => hasNewDisk(node) && !isUnmounted(node) && !node.mount?.chown;

/** Returns what is wrong with a node, and what to do. The row has buttons for the commands that the store names. */
function explain(node) {
  const { mount } = node;
  const isOut = mount?.condition === 'detached' || isUnmounted(node) || hasNewDisk(node);
  if (isOut && node.copies && state.status.outlook?.has_all_data === false) {
    return 'The old disk may have the last copies of some objects. Bring it back, unless you accept their loss.';
  }
  if (mount?.condition === 'detached') return 'The disk is detached. Attach it, or mount a new disk at its path.';
  if (mount?.chown) return `The server cannot write to this disk. Run \`${mount.chown}\` on ${machineOf(mount)}.`;
  if (isUnmounted(node)) return `${sentence(mount.doubt)} Mount the old disk or a new one.`;
  if (hasNewDisk(node)) {
    return 'The disk responds, but without its old data. Have you replaced it? Then use the new one.';
  }
  const parts = (node.problem ?? '').split('; ').filter(part => !part.includes('`kvfs node '));
  const problem = parts.join('; ') && sentence(parts.join('; '));
  const isSilent = (node.lost || node.health === 'Down') && !hasOtherDisk(node);
  return isSilent ? `${problem} The Overview says what to do.`.trim() : problem;
}

/** Returns the actions that make sense for a node. */
const actions = node => [
  node.state === 'Draining' && ['Use again', reuse],
  node.state === 'In' && !isAway(node) && ['Drain', drain],
  canUseNewDisk(node) && ['Use the new disk', useNewDisk, 'main'],
  node.mount?.hold && !hasNewDisk(node) && ['Attach', attach],
  node.mount && node.mount.swap !== 'data-directory' && !node.mount.hold && !isAway(node) && ['Detach', detach],
  hasOtherDisk(node) && ['Use the current disk', useOtherDisk],
  isAway(node) && !node.lost && ['Continue without it', lose],
  node.copies === 0 && ['Remove', remove],
  ['Labels', relabel],
].filter(Boolean);

const button = (node, [name, run, kind = lookOf(name)]) => html`<button class=${kind} aria-label=${`${name} ${node.disk ?? node.addr}`}
  @click=${() => run(node)}>${name}</button>`;

const room = node => html`${bar(node)}<span class="soft small">${size(node.free_bytes)} free</span>`;

const row = (node, chosen) => html`<tr class=${node.addr === chosen ? 'chosen' : ''}>
  <td><strong>${node.disk ?? node.addr}</strong>
    ${explain(node) ? html`<span class="soft small note">${prose(explain(node))}</span>` : nothing}</td>
  <td class=${isAway(node) ? 'risk' : ''}>${stateOf(node)}</td>
  <td>${isAway(node) || !node.total_bytes ? nothing : room(node)}</td>
  <td class="number wide">${number(node.copies)}<span class="soft small note">${size(node.copy_bytes)}${
    hasNewDisk(node) && node.copies ? ', missing' : node.missing_bytes ? `, ${size(node.missing_bytes)} missing` : ''}</span></td>
  <td class="wide">${node.class || html`<span class="soft">–</span>`}</td>
  <td class="actions">${may('operate') ? actions(node).map(action => button(node, action)) : nothing}</td>
</tr>`;

function view(known, chosen) {
  const hasServers = servers.areServers(state.status.nodes);
  const nodes = state.status.nodes.map(node => ({ ...node, mount: servers.mountOf(node, known) }));
  const domains = (hasServers ? servers.byServer : byDomain)(nodes, known);
  // Then the main button of the page is the one that uses the new disk.
  const isRepair = nodes.some(canUseNewDisk);
  const [addMore, addName] = hasServers ? [servers.add, 'Add a server'] : [add, 'Add a node'];
  const heading = name => html`<tr class="group"><th colspan="6" scope="rowgroup">${name}</th></tr>`;
  return html`<header class="head">
      <h1>${(hasServers ? servers.summary : summary)(state.status.nodes, known)}</h1>
      <button class=${isRepair ? '' : 'main'} ?hidden=${!may('operate')} @click=${addMore}>${addName}</button>
    </header>
    ${repair.notice(state.status)}
    <table class="list stacked">
      <thead><tr>
        <th>Disk</th><th>State</th><th>Space</th><th class="number wide">Copies</th>
        <th class="wide">Class</th><th><span class="hidden">Actions</span></th>
      </tr></thead>
      ${domains.map(([name, members]) => html`<tbody>
        ${hasServers || domains.length > 1 ? heading(name) : nothing}${members.map(node => row(node, chosen))}</tbody>`)}
    </table>`;
}
