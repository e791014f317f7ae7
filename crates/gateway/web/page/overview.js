// The health summary of the store, with the same sentences and counts as `kvfs status`.
import { html, nothing } from './view.js';
import { may } from './caller.js';
import { visible } from './names.js';
import { bar, byDomain, hasNewDisk, isAway, stateOf, used } from './node.js';
import { admin } from './requests.js';
import { level } from './squares.js';
import { attempt, state } from './state.js';
import { count, number, part, sentence, size, span } from './text.js';
import { prose, quiet, step, when } from './widgets.js';

/** Above this number, a node is a narrow column without a name. */
const MOST_NAMED = 24;

/** The findings list the problems beyond this number. */
const MOST_PROBLEMS = 3;

/** Number of moving buckets that get a progress bar. */
const MOST_MOVES = 5;

const TITLES = {
  safe: 'No copies are missing.',
  unprotected: 'Your data is unprotected.',
  reduced: 'Copies are missing.',
  unreadable: 'Some data cannot be read.',
  unavailable: 'The store is unavailable.',
  moving: 'Data is still moving in.',
};

/** The browser remembers under this name that its owner needs no warning about a single disk. */
const ONE_DISK = 'accepts one disk';
const acceptsOneDisk = () => localStorage.getItem(ONE_DISK) === 'true';

function toggleOneDisk() {
  localStorage.setItem(ONE_DISK, !acceptsOneDisk());
  state.draw();
}

/** Returns whether there is a step other than saving the cluster secret, which a new store lists among its findings. */
function hasUrgentStep({ health, warnings }) {
  const ofSecret = warnings.find(warning => warning.code === 'secret-unconfirmed')?.next;
  return Boolean(health.next) && health.next.text !== ofSecret?.text;
}

/** Returns the greeting of an empty store, or `undefined` if something needs attention. */
export function welcome(status) {
  const { code, is_disrupted: isDisrupted, failures } = status.health;
  if (!['safe', 'unprotected', 'checking'].includes(code) || hasUrgentStep(status) || isDisrupted) return undefined;
  const text = code === 'unprotected' ? 'It has one disk. A second disk or server would protect its data.' : sentence(failures[0]);
  return html`<section class="verdict alone"><div><h1 data-verdict=${code}>Your store is ready.</h1>
    <p class="headline">${prose(text)}</p></div></section>`;
}

/** Returns the title for a status. */
export function titleOf({ data, health: { code, is_disrupted: isDisrupted }, servers = [], losses = [] }) {
  if (isDisrupted && !['unreadable', 'unavailable'].includes(code)) return 'Clients cannot write.';
  if (code === 'unprotected' && acceptsOneDisk()) return 'The store runs on one disk.';
  const needsOneServer = servers.length > 1 && losses.some(loss => !loss.is_domain && !loss.outlook.has_all_data);
  if (code === 'safe' && data.disks_may_fail > 0 && !needsOneServer) return 'Your data is safe.';
  return TITLES[code] ?? 'The store is checking its data.';
}

/** Returns the mark of the store: fewer squares are filled if chunks lack copies. */
export function mark(status) {
  const most = Math.min(status?.verdict?.copies || 3, 3);
  const filled = { safe: most, reduced: status?.data.critical ? 1 : Math.min(most, 2), unreadable: 0 };
  return level(filled[status?.data.state], 11);
}

const paragraph = text => html`<p>${prose(sentence(text))}</p>`;

/** Returns the advice and the next step, which begins with the problem that it solves. */
function whatToDo({ health, warnings = [], nodes = [] }) {
  const problems = warnings.filter(warning => health.next && warning.next?.text === health.next.text)
    .map(({ text, next }) => text.replace(`: ${next.text}`, ''));
  const hasOneDisk = health.code === 'unprotected';
  const newDisk = nodes.find(hasNewDisk);
  // A problem that begins with the name of a server or disk must not get a capital letter.
  return html`${when(health.advice, () => paragraph(health.advice))}
    ${when(hasOneDisk, () => quiet(acceptsOneDisk() ? 'Warn me again' : 'Accept the risk of one disk', toggleOneDisk))}
    ${problems.slice(0, MOST_PROBLEMS).map(text => html`<p class="risk">${prose(/^(a restore|the|server|disk) /.test(text) ? sentence(text) : `${text}.`)}</p>`)}${step(health.next)}
    ${when(newDisk, () => html`<p><a href=${`#/servers/${encodeURIComponent(newDisk.addr)}`}>Show the empty disk</a></p>`)}`;
}

/** Returns the health summary of a status, or of a server that reaches no leader. */
export function summary(status, hasCounts) {
  const { code, data: [first, ...further], clients, failures, counts, is_disrupted: isDisrupted } = status.health;
  const names = status.data?.unreadable_names.slice(0, 10) ?? [];
  return html`<section class="verdict" aria-labelledby="answer">
    <div>
      <h1 id="answer" data-verdict=${code}>${titleOf(status)}</h1><p class="headline">${prose(sentence(first))}</p>
      ${names.length ? html`<ul class="names">${names.map(name => html`<li><code>${visible(name)}</code></li>`)}</ul>` : nothing}
      ${further.map(text => html`<p class="cause">${prose(sentence(text))}</p>`)}
      <dl class="answers">
        <dt>Right now</dt><dd class=${isDisrupted ? 'risk' : ''}>${paragraph(`clients ${clients}`)}</dd>
        <dt>Further failures</dt><dd>${failures.map(paragraph)}</dd>
        <dt>What to do</dt><dd>${whatToDo(status)}</dd>
      </dl>
    </div>
    ${hasCounts && code !== 'unprotected' ? ladder(counts, status) : nothing}
  </section>`;
}

/** Returns the numbers of chunks by their state. While a disk does not respond, they are bounds. */
function ladder({ complete, incomplete, unreadable }, { unreachable, health }) {
  const isUncounted = health.code === 'unreadable' && unreadable === 0;
  const rows = [
    [3, 'complete', complete, unreachable && complete ? 'at least' : ''],
    [2, 'missing a copy or shard', incomplete, unreachable ? 'up to' : ''],
    [0, 'unreadable', isUncounted ? undefined : unreadable, isUncounted ? 'not counted yet' : ''],
  ];
  const kind = (filled, chunks) => (chunks === 0 ? 'empty' : filled < 3 ? 'risk' : '');
  return html`<table class="ladder"><caption class="soft small">kvfs stores objects in chunks of a few megabytes.</caption>
    <thead><tr><th>State</th><th class="number">Chunks</th></tr></thead>
    <tbody>${rows.map(([filled, name, chunks, bound]) => html`<tr class=${kind(filled, chunks)}>
      <td>${level(filled, 15)}<span class="name">${name}</span></td>
      <td class="number"><span class="small">${bound}</span> ${chunks === undefined ? nothing : number(chunks)}</td>
    </tr>`)}</tbody></table>`;
}

/**
 * Returns the progress of the buckets that move in from other stores.
 * @param {{ health: Admin.HealthSummary, moves?: Admin.MoveState[] }} status
 */
export function moving({ health, moves = [] }) {
  /** @param {Admin.MoveState} state */
  const row = ({ bucket, fetched, remote }) => {
    const all = fetched.bytes + remote.bytes;
    return html`<li class="node"><strong>${bucket}</strong><span class="small">${part(fetched.bytes, all)} fetched</span>
      <span class="fill" aria-hidden="true"><i .style=${`width:${(100 * fetched.bytes) / all}%`}></i></span></li>`;
  };
  const unfinished = moves.filter(it => it.remote.bytes > 0).sort((a, b) => b.remote.bytes - a.remote.bytes);
  // The first sentence of each source begins with the name of a bucket, which must not get a capital letter.
  /** @param {string} text */
  const line = text => html`<p class="cause">${prose(moves.some(it => text.startsWith(it.bucket)) ? `${text}.` : sentence(text))}</p>`;
  return when(health.moves?.length, () => html`<section aria-labelledby="moving">
    <header><h2 id="moving">Moving in</h2></header>
    <ul>${unfinished.slice(0, MOST_MOVES).map(row)}</ul>${health.moves?.map(line)}
  </section>`);
}

/** Returns the state of a node, or the room on its disk. */
function detail(node) {
  if (isAway(node) || node.state === 'Draining' || !node.total_bytes) return stateOf(node);
  return part(node.total_bytes - node.free_bytes, node.total_bytes);
}

const named = node => html`<li class=${isAway(node) ? 'node away' : 'node'}>
  <strong>${node.disk ?? node.addr}</strong>${bar(node)}<span class="small">${detail(node)}</span></li>`;

const column = node => html`<li class=${isAway(node) ? 'cell away' : 'cell'} title=${`${node.disk ?? node.addr}: ${detail(node)}`}>
  <i .style=${`height:${isAway(node) ? 0 : (used(node) * 100).toFixed(1)}%`}></i>
  <span class="hidden">${node.disk ?? node.addr}: ${detail(node)}</span></li>`;

export function nodeList({ nodes, health }) {
  const isDense = nodes.length > MOST_NAMED;
  const domains = byDomain(nodes);
  return html`<section aria-labelledby="nodes">
    <header><h2 id="nodes">${health.counts.disks_up} of ${count(nodes.length, 'disk')} up</h2><a href="#/servers">Show the servers</a></header>
    <div class=${isDense ? 'domains dense' : 'domains'}>${domains.map(([name, members]) => html`<div>
      ${domains.length > 1 ? html`<h3 class="soft small">${name}</h3>` : nothing}
      <ul>${members.map(isDense ? column : named)}</ul></div>`)}</div>
    ${when(health.other_files, () => html`<p class="cause soft small">${sentence(health.other_files)}</p>`)}
  </section>`;
}

const control = { problem: undefined, isBusy: false };

/** Whether a check was started on this page. Its result has no date, so an older one is not shown. */
let hasChecked = false;

const check = () => attempt(control, async () => {
  state.status.data = await admin('POST', 'repair/check');
  hasChecked = true;
});

/** Returns the progress of a complete check. */
function checkProgress({ state: step, read_bytes: read, all_bytes: all, bad_files: bad, failure }) {
  const found = bad ? ` It has found ${count(bad, 'missing or damaged file')}.` : '';
  switch (step) {
    case 'comparing': return 'Comparing the file lists…';
    case 'reading': return `Reading all files: ${size(read)} of ${size(all)}…`;
    case 'repairing': return 'Rebuilding missing copies…';
    case 'done': return hasChecked ? `The check has ended.${found} The state of the data is at the top of this page.` : '';
    case 'failed': return hasChecked ? `${sentence(`the check was interrupted: ${failure}`)}${found}` : '';
    default: return '';
  }
}

/** Returns how old and how complete the knowledge behind the answer is. */
export function evidence(status) {
  const { data, tails, health } = status;
  const { audit_age_seconds: compared, verified_percent: verified } = data;
  const isChecking = ['comparing', 'reading', 'repairing'].includes(data.check.state);
  const progress = control.problem ?? checkProgress(data.check);
  const rows = [
    ['Backup', prose(health.backup)],
    health.sites?.length && ['Other sites', prose(health.sites.join('. '))],
    ['Metadata', health.metadata],
    tails && ['Newest changes', tails.disks.length ? `also on ${tails.disks.join(' and ')}` : 'only in the data directory'],
    ['Search for missing files', compared === null ? 'not finished yet' : `finished ${span(compared)} ago`],
    ['Search for corrupt files', verified ? `${verified} % of the data verified` : 'no data verified yet'],
    ...[...new Set(data.passes?.map(pass => pass.kind))].map(kind => {
      const [last] = data.passes.filter(pass => pass.kind === kind).sort((a, b) => a.percent - b.percent);
      return [`Running: ${kind}`, `${last.percent} %`, last.seconds_left ? `about ${span(last.seconds_left)} left` : ''];
    }),
  ].filter(Boolean);
  return html`<section aria-labelledby="evidence">
    <header><h2 id="evidence">Backups and checks</h2>
      <button class="quiet" ?hidden=${!may('operate')} ?disabled=${control.isBusy || isChecking} @click=${check}>Check now</button></header>
    <dl class="facts">${rows.map(([what, value, more]) => html`<div><dt>${what}</dt>
      <dd>${value}${more ? html`<span class="soft">, ${more}</span>` : nothing}</dd></div>`)}</dl>
    <p class="cause soft small" role="status">${progress || 'The store repeats these checks by itself.'}</p>
    <p class="cause soft small">For an explanation of the states, run <code>kvfs status --help</code>.</p>
  </section>`;
}
