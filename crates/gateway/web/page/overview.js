// The answer to "is my data safe?", and how it is known.
import { html, nothing } from './view.js';
import { may } from './caller.js';
import { visible } from './names.js';
import { areOnOneDisk, bar, byDomain, hasNewDisk, hasOtherDisk, isAway, stateOf, summary, used } from './node.js';
import { admin } from './requests.js';
import { level } from './squares.js';
import { attempt, state } from './state.js';
import { count, moment, number, part, plainWords, sentence, size, span } from './text.js';
import { prose, quiet, step, when } from './widgets.js';

/** Above this number, a node is a narrow column without a name. */
const MOST_NAMED = 24;

/** Reasons in the report that the headline contains already. */
const SAID = ['reduced', 'unreadable', 'unreachable'];

const TITLES = {
  safe: 'All copies are complete.',
  unprotected: 'Your data is unprotected.',
  reduced: 'Copies are missing.',
  unreadable: 'Your data needs attention.',
  unavailable: 'The store is unavailable.',
};

/** The browser remembers under this name that its owner needs no warning about a single disk. */
const ONE_DISK = 'accepts one disk';
const acceptsOneDisk = () => localStorage.getItem(ONE_DISK) === 'true';

const failsPuts = verdict => verdict.headline.includes('Puts fail');

function toggleOneDisk() {
  localStorage.setItem(ONE_DISK, !acceptsOneDisk());
  state.draw();
}

/** Returns the next step, unless it is to save the cluster secret. The findings have that, with its reason. */
function urgentStep({ verdict, warnings }) {
  const ofSecret = warnings?.find(it => it.code === 'secret-unconfirmed')?.next;
  return verdict?.next?.text === ofSecret?.text ? undefined : verdict?.next;
}

/** Returns the greeting of an empty store, or `undefined` if something needs attention. */
export function welcome(status) {
  const code = status.verdict?.code;
  if (!['safe', 'unprotected', 'checking'].includes(code) || urgentStep(status) || failsPuts(status.verdict)) return undefined;
  const text = code === 'unprotected' ? 'It has one disk. A second disk or server would protect its data.' : answer(status)[1];
  return html`<section class="verdict alone"><div><h1 data-verdict=${code}>Your store is ready.</h1>
    <p class="headline">${prose(text)}</p></div></section>`;
}

/** Returns a title for the verdict of the server, and its headline. An older leader sends no verdict. */
export function answer({ data, verdict }) {
  const code = verdict?.code ?? data.state;
  const text = verdict ? sentence(plainWords(verdict.headline)) : '';
  if (code === 'unprotected' && acceptsOneDisk() && !failsPuts(verdict)) return ['The store runs on one disk.', 'Keep a copy of its data elsewhere.'];
  if (code === 'safe' && data?.chunks + data?.stripes === 0) return ['The store is ready.', text];
  const title = code === 'safe' && data?.disks_may_fail > 0 ? 'Your data is safe.' : TITLES[code];
  return [title ?? 'Nothing is known to be missing.', text];
}

/** Returns the mark of the store: fewer squares are filled if chunks lack copies. */
export function mark(status) {
  const most = Math.min(status?.verdict?.copies || 3, 3);
  const filled = { safe: most, reduced: status?.data.critical ? 1 : Math.min(most, 2), unreadable: 0 };
  return level(filled[status?.data.state], 11);
}

/** Returns paragraphs with the reasons for the answer. */
function causes({ data, nodes, verdict }) {
  const replaced = nodes.filter(hasNewDisk);
  const away = nodes.filter(node => (node.lost || node.health === 'Down') && !hasNewDisk(node));
  const link = ({ addr }, text) => html`<a href=${`#/servers/${encodeURIComponent(addr)}`}>${text}</a>`;
  return [
    ...replaced.map(node => html`${node.disk ?? node.addr} responds without its old data: the disk is new, or the old one is not
      mounted. ${link(node, 'Use the new disk')}`),
    ...away.map(node => html`${node.disk ?? node.addr} ${hasOtherDisk(node) ? 'has a different disk than before' : 'does not respond'}.
      ${link(node, 'Show what to do')}`),
    ...data.reasons.filter((_, nth) => verdict?.code !== 'unprotected' && !SAID.includes(data.reason_codes[nth]))
      .map(plainWords).map(sentence).map(prose),
  ].filter(Boolean).map(cause => html`<p class="cause">${cause}</p>`);
}

export function headline(status) {
  const [title, text] = answer(status);
  return html`<h1 id="answer" data-verdict=${status.verdict?.code}>${title}</h1><p class="headline">${prose(text)}</p>`;
}

export function verdict(status, isEmpty) {
  const names = status.data.unreadable_names.slice(0, 10);
  const hasOneDisk = status.verdict?.code === 'unprotected';
  return html`<section class="verdict" aria-labelledby="answer">
    <div>
      ${headline(status)}
      ${causes(status)}
      <div class="cause">${step(urgentStep(status))}
        ${when(hasOneDisk, () => quiet(acceptsOneDisk() ? 'Warn me again' : 'One disk is enough', toggleOneDisk))}</div>
      ${names.length ? html`<ul class="names">${names.map(name => html`<li><code>${visible(name)}</code></li>`)}</ul>` : nothing}
    </div>
    ${isEmpty || hasOneDisk ? nothing : ladder(status)}
  </section>`;
}

/** Returns the chunks and stripes by what the next failure means for them. */
function ladder({ data, nodes, unreachable, verdict }) {
  const copies = Math.min(verdict?.copies || 3, 3);
  const readable = data.chunks + data.stripes - data.unreadable;
  const critical = copies === 1 ? readable : data.critical;
  const reduced = copies === 1 ? 0 : data.reduced + data.waiting;
  const present = readable - critical - reduced;
  // The report counts copies on nodes that do not answer as present for a while. Each can belong to another chunk.
  const away = Math.min(unreachable, present);
  const isSafe = data.state === 'safe' && data.disks_may_fail > 0;
  const rows = [
    [3, 'complete', present - away, isSafe ? 'nothing is lost' : ''],
    [2, 'reduced', reduced + away, away || !data.disks_may_fail ? '' : 'nothing is lost'],
    [1, 'at risk', critical, 'data can be lost'],
    [0, 'unreadable', data.unreadable, 'cannot be read now'],
  ];
  // If all nodes share a disk, its failure affects all rows in the same way.
  const hasForecast = !areOnOneDisk(nodes) && rows.some(([, , chunks, next]) => chunks && next);
  const kind = (filled, chunks) => (chunks === 0 ? 'empty' : filled < 3 ? 'risk' : '');
  return html`<table class="ladder"><caption class="hidden">Pieces of files by their copies</caption>
    <thead><tr><th>Copies</th><th class="number">Pieces of files</th>${
      hasForecast ? html`<th>If a disk fails</th>` : nothing}</tr></thead>
    <tbody>${rows.slice(copies === 1 ? 2 : 0).map(([filled, name, chunks, next]) => html`<tr class=${kind(filled, chunks)}>
      <td>${level(Math.min(filled, copies), 15)}<span class="name">${name}</span></td>
      <td class="number">${number(chunks)}</td>
      ${hasForecast ? html`<td class="small">${chunks ? next : ''}</td>` : nothing}
    </tr>`)}</tbody></table>`;
}

/** Returns the state of a node, or the room on its disk. */
function detail(node) {
  if (isAway(node) || node.state === 'Draining' || !node.total_bytes) return stateOf(node);
  return part(node.total_bytes - node.free_bytes, node.total_bytes);
}

const named = node => html`<li class=${isAway(node) ? 'node away' : 'node'}>
  <strong>${node.disk ?? node.addr}</strong>${bar(node)}<span class="small">${detail(node)}</span></li>`;

const column = node => html`<li class=${isAway(node) ? 'cell away' : 'cell'} title=${`${node.addr}: ${detail(node)}`}>
  <i .style=${`height:${isAway(node) ? 0 : (used(node) * 100).toFixed(1)}%`}></i>
  <span class="hidden">${node.addr}: ${detail(node)}</span></li>`;

export function nodeList({ nodes }) {
  const isDense = nodes.length > MOST_NAMED;
  const domains = byDomain(nodes);
  return html`<section aria-labelledby="nodes">
    <header><h2 id="nodes">${summary(nodes)}</h2><a href="#/servers">Show the servers</a></header>
    <div class=${isDense ? 'domains dense' : 'domains'}>${domains.map(([name, members]) => html`<div>
      ${domains.length > 1 ? html`<h3 class="soft small">${name}</h3>` : nothing}
      <ul>${members.map(isDense ? column : named)}</ul></div>`)}</div>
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
function checkProgress({ state: step, read_bytes: read, all_bytes: all, failure }) {
  switch (step) {
    case 'comparing': return 'Comparing the file lists…';
    case 'reading': return `Reading all files: ${size(read)} of ${size(all)}…`;
    case 'repairing': return 'Creating missing copies again…';
    case 'done': return hasChecked ? 'The check has ended. The result is at the top of this page.' : '';
    case 'failed': return hasChecked ? `The check was interrupted: ${failure}` : '';
    default: return '';
  }
}

/** Returns how old and how complete the knowledge behind the answer is. */
export function evidence(status, known) {
  const { data, tails } = status;
  const { audit_age_seconds: compared, verified_percent: verified } = data;
  const isChecking = ['comparing', 'reading', 'repairing'].includes(data.check.state);
  const progress = control.problem ?? checkProgress(data.check);
  const voters = known.coordinators?.filter(one => one.voter) ?? [];
  const spare = data.coordinators_may_fail;
  const leader = voters.find(one => one.leader)?.addr ?? 'none';
  const backup = known.backups?.on_nodes?.history.at(0)?.time ?? known.backups?.last_run;
  const rows = [
    known.coordinators && ['Metadata servers', voters.length > 1 ? `${voters.length}, ${leader} leads` : 'one',
      spare > 0 ? `any ${spare} may fail` : 'none may fail'],
    tails && ['Newest changes', tails.disks.length ? `also on ${tails.disks.join(' and ')}` : 'only in the data directory'],
    ['File lists', compared === null ? 'not compared yet' : `compared ${span(compared)} ago`],
    ['Contents', verified ? `${verified} % read again` : 'not read again yet'],
    known.backups && ['Metadata backup', backup ? moment(backup) : 'none', backup ? '' : 'see kvfs meta backup'],
    ...(status.offsite ?? []).map(({ name, point_age_seconds: point, check_age_seconds: checked }) => [`Backup ${name}`,
      point === null ? 'no point yet' : `${span(point)} old`, checked === null ? 'not checked' : `checked ${span(checked)} ago`]),
    ...[...new Set(data.passes?.map(pass => pass.kind))].map(kind => {
      const [last] = data.passes.filter(pass => pass.kind === kind).sort((a, b) => a.percent - b.percent);
      return [`Running: ${kind}`, `${last.percent} %`, last.seconds_left ? `about ${span(last.seconds_left)} left` : ''];
    }),
  ].filter(Boolean);
  return html`<section aria-labelledby="evidence">
    <header><h2 id="evidence">How this is known</h2>
      <button class="quiet" ?hidden=${!may('operate')} ?disabled=${control.isBusy || isChecking} @click=${check}>Check now</button></header>
    <dl class="facts">${rows.map(([what, value, more]) => html`<div><dt>${what}</dt>
      <dd>${value}${more ? html`<span class="soft">, ${more}</span>` : nothing}</dd></div>`)}</dl>
    <p class="cause soft small" role="status">${progress || 'The store repeats these checks by itself.'}</p>
  </section>`;
}
