// The data nodes. Each action shows what it will do before it does it.
import { html, nothing } from './view.js';
import { get } from './api.js';
import { may } from './caller.js';
import { ask, field } from './dialog.js';
import { copies, planCopies, preview, warnings, withCost } from './disk-preview.js';
import * as removal from './disk-removal.js';
import { command, flag } from './names.js';
import { bar, byDomain, hasNewDisk, hasOtherDisk, isAway, isFull, stateOf, summary, warningOf } from './node.js';
import * as repair from './repair.js';
import { admin } from './requests.js';
import * as servers from './servers.js';
import { state } from './state.js';
import { count, number, sentence, size } from './text.js';
import { lookOf, prose, quiet, whole } from './widgets.js';

export async function open({ parts }) {
  const [addr] = parts;
  let known = [];
  const follow = async () => { known = await servers.list(state.status?.nodes ?? []); };
  // The page opens during an outage too. The frame then shows the problem, and `follow` tries again.
  await (state.status ? follow() : refresh().then(follow)).catch(() => {});
  // The row exists once the page is drawn.
  if (addr) setTimeout(() => document.querySelector('.list .chosen')?.scrollIntoView({ block: 'center' }));
  return { view: () => view(known, addr), follow };
}

const diskCommand = (verb, { addr, disk }, ...more) => command(disk ? 'kvfs disk' : 'kvfs node', verb, disk ?? addr, more.flat());

const refresh = async () => {
  state.status = await admin('GET', 'status');
};

const drain = ({ addr, disk }) => preview(`Drain ${disk ?? addr}?`, async signal => {
  const plan = await get('drain', { addr }, signal);
  const moves = await planCopies({ drain: [addr] }, signal);
  return {
    body: html`${warnings(plan.warnings)}
      <p>The objects on this disk move to the other disks. Clients can read and write all the time. The disk stays in the
        store until you remove it.</p>${copies(moves)}`,
    action: withCost(`Drain ${disk ?? addr}`, moves),
    isDanger: plan.warnings.length > 0,
    command: diskCommand('drain', { addr, disk }),
    run: () => admin('POST', 'drain', plan).then(refresh, error => {
      if (error.code !== 'stripes-too-wide' || !disk) throw error;
      throw new Error(`${error.message} Or choose Remove, which offers to convert the objects.`);
    }),
  };
});

const lose = ({ addr, disk }) => preview(`Continue without ${disk ?? addr}?`, async signal => {
  const moves = await planCopies({ lose: [addr] }, signal);
  return {
    body: html`<p>Choose this if the disk will be offline for a long time. The store rebuilds its copies on the other
      disks now. If the disk returns with its data, its copies are used again.</p>${copies(moves)}`,
    action: withCost(`Continue without ${disk ?? addr}`, moves),
    command: diskCommand('lose', { addr, disk }),
    run: () => admin('POST', 'dns/lose', { addr }).then(refresh),
  };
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
  const counted = ['critical', 'reduced', 'too-few-nodes', 'unreachable', 'half-away', 'only-at-source', 'lost-at-source'];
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

const remove = node => removal.remove({ addr: node.addr }, node.disk ?? node.addr, diskCommand('remove', node));

/** Returns the button in the heading of a server. */
function serverButton(name) {
  const run = () => removal.remove({ server: name }, name, command('kvfs cluster remove', name));
  return may('operate') && !removal.isRemoving(name) ? quiet('Remove the server', run, `Remove the server ${name}`) : nothing;
}

/** Returns the weight in the dialog. The store checks its range, but only of numbers that have 32 bits. */
function weightIn({ weight }) {
  if (whole(weight) >= 2 ** 32) throw new Error(`“${weight}” is too large for a weight.`);
  return whole(weight);
}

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
  run: async (fields, changed) => {
    if (changed.size === 0) return;
    const labels = Object.fromEntries([...changed].map(name => [name, name === 'weight' ? weightIn(fields) : fields[name]]));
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
  run: ({ addr }) => preview(`Add ${addr}?`, async signal => {
    const moves = await planCopies({ add: [addr] }, signal);
    return {
      body: html`<p>The disk gets its share of the data. Clients can read and write all the time.</p>${copies(moves)}`,
      action: withCost(`Add ${addr}`, moves),
      command: command('kvfs node add', addr),
      run: () => admin('POST', 'dns', { addr }).then(refresh),
    };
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
  const waits = warningOf(node, 'drain-waits');
  if (node.has_only_garbage) {
    return 'Only files of deleted objects are left. The store deletes them later, or at once if you remove the disk.';
  }
  if (waits && !isAway(node)) return sentence(waits.text);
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
  !removal.isRemoving(node.disk ?? node.addr) && ['Remove', remove],
  ['Labels', relabel],
].filter(Boolean);

const button = (node, [name, run, kind = lookOf(name)]) => html`<button class=${kind} aria-label=${`${name} ${node.disk ?? node.addr}`}
  @click=${() => run(node)}>${name}</button>`;

const room = node => html`${bar(node)}<span class="soft small">${
  isFull(node) ? 'only its reserve is free' : `${size(node.free_bytes)} free`}</span>`;

const row = (node, chosen) => html`<tr class=${node.addr === chosen ? 'chosen' : ''}>
  <td><strong>${node.disk ?? node.addr}</strong>
    ${explain(node) ? html`<span class="soft small note">${prose(explain(node))}</span>` : nothing}</td>
  <td class=${isAway(node) || isFull(node) ? 'risk' : ''}>${stateOf(node)}</td>
  <td>${isAway(node) || !node.total_bytes ? nothing : room(node)}</td>
  <td class="number wide">${number(node.copies)}<span class="soft small note">${size(node.copy_bytes)}${
    hasNewDisk(node) && node.copies ? ', missing' : node.missing_bytes ? `, ${size(node.missing_bytes)} missing` : ''}</span></td>
  <td class="wide">${node.class || html`<span class="soft">–</span>`}</td>
  <td class="actions">${may('operate') ? actions(node).map(action => button(node, action)) : nothing}</td>
</tr>`;

/** Returns the row of a disk that its server still has, although the store does not use it. */
function unusedRow(node) {
  const isOpen = !node.mount.hold && !node.mount.is_released && node.mount.swap !== 'data-directory';
  const advice = isOpen ? 'To unmount it while the server runs, detach it first.' : '';
  return html`<tr>
    <td><strong>${node.disk}</strong><span class="soft small note">The store does not use this disk. Leave it out at the
      next start of its server. ${advice}</span></td>
    <td>${node.mount.condition === 'detached' ? 'detached' : 'not in the store'}</td><td></td>
    <td class="wide"></td><td class="wide"></td>
    <td class="actions">${may('operate') && isOpen ? button(node, ['Detach', detach]) : nothing}</td>
  </tr>`;
}

function view(known, chosen) {
  if (!state.status) return html`<div class="blank"><h1>Waiting for the state of the servers</h1></div>`;
  const hasServers = servers.areServers(state.status.nodes);
  const nodes = state.status.nodes.map(node => ({ ...node, mount: servers.mountOf(node, known) }));
  const domains = hasServers ? servers.byServer(nodes, known, serverButton) : byDomain(nodes);
  // Then the main button of the page is the one that uses the new disk.
  const isRepair = nodes.some(canUseNewDisk);
  const [addMore, addName] = hasServers ? [servers.add, 'Add a server'] : [add, 'Add a node'];
  const heading = name => html`<tr class="group"><th colspan="6" scope="rowgroup">${name}</th></tr>`;
  return html`<header class="head">
      <h1>${(hasServers ? servers.summary : summary)(state.status.nodes, known)}</h1>
      ${may('operate') ? html`<div class="tools">
        ${hasServers ? html`<button @click=${servers.addDisk}>Add a disk</button>` : nothing}
        <button class=${isRepair ? '' : 'main'} @click=${addMore}>${addName}</button>
      </div>` : nothing}
    </header>
    ${repair.notice(state.status)}${removal.notices()}
    <table class="list stacked">
      <thead><tr>
        <th>Disk</th><th>State</th><th>Space</th><th class="number wide">Copies</th>
        <th class="wide">Class</th><th><span class="hidden">Actions</span></th>
      </tr></thead>
      ${domains.map(([name, members, unused = []]) => html`<tbody>
        ${hasServers || domains.length > 1 ? heading(name) : nothing}${members.map(node => row(node, chosen))}
        ${unused.map(unusedRow)}</tbody>`)}
    </table>`;
}
