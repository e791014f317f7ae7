// The recent requests of all servers, as in `kvfs trace`, and the explanation of one, as in `kvfs why`.
import { html } from './view.js';
import { failure, get } from './api.js';
import { submitted } from './controls.js';
import { ask } from './dialog.js';
import { command, flag, visible } from './names.js';
import { attempt } from './state.js';
import { virtualTable } from './table.js';
import { clockTime, count } from './text.js';
import { alert, checkbox, copyable, exactly, facts, named, quiet, step, when, whole } from './widgets.js';

/** The most requests that the page keeps. */
const KEPT = 1000;

/** @param {import('./console.js').Visit} visit */
export async function open({ draw }) {
  /** @type {{ problem?: string }} */
  const progress = {};
  /** @type {import('./controls.js').Fields} */
  let fields = {};
  /** @type {import('./api.js').Parameters} */
  let filter = { limit: KEPT };
  let trace = await get('trace', filter);
  let missed = 0;
  let isPaused = false;
  /** Whether the reader moves through the list with the keyboard. A click leaves the focus there as well. */
  let usesKeys = false;

  /** @param {Event} event */
  function noteInput(event) {
    // Escape has closed a dialog, which may have been opened in either way.
    if (!(event instanceof KeyboardEvent)) usesKeys = false;
    else if (event.key !== 'Escape') usesKeys = true;
  }

  /** Returns why no rows are added, or `undefined`. Rows must not move while the reader aims at one. */
  function standstill() {
    if (isPaused) return 'Paused.';
    if (document.querySelector('dialog[open]')) return 'Paused while the dialog is open.';
    if (document.querySelector('.trace:hover')) return 'Paused while you point at the list.';
    if (usesKeys && document.querySelector('.trace:focus-within')) return 'Paused while the focus is in the list.';
    return undefined;
  }

  async function follow() {
    if (standstill()) return;
    const before = trace;
    const news = await get('trace', { ...filter, after: trace.cursor });
    if (before !== trace) return;
    missed += news.lost;
    trace = { ...news, requests: [...trace.requests, ...news.requests].slice(-KEPT) };
  }

  /** @param {SubmitEvent} event */
  const apply = event =>
    attempt(progress, async () => {
      const typed = submitted(event);
      const wanted = {
        limit: KEPT,
        errors: Boolean(typed.errors),
        bucket: typed.bucket || undefined,
        user: typed.user || undefined,
        status: typed.status ? whole(typed.status) : undefined,
        slower_ms: typed.slower ? whole(typed.slower) : undefined,
      };
      trace = await get('trace', wanted);
      filter = wanted;
      fields = typed;
      missed = 0;
    });
  function pause() {
    isPaused = !isPaused;
    draw();
  }

  const table = virtualTable({
    label: 'Recent requests',
    look: 'trace',
    head: () => html`<th class="short wide">Time</th><th class="code">Status</th><th class="short wide">User</th>
      <th class="operation wide">Operation</th><th>Object</th><th class="short number wide">Duration</th>
      <th class="code"><span class="hidden">Explanation</span></th>`,
    key: (/** @type {Admin.TracedRequest} */ it) => `${it.server} ${it.id}`,
    cells,
  });
  const inputs = { bucket: 'Bucket', user: 'User', status: 'Status', slower: 'Slower than (ms)' };
  const view = () => html`<form class="tools filters" @submit=${apply}>
      ${Object.entries(inputs).map(([name, label]) => html`<input name=${name} aria-label=${label} placeholder=${label}>`)}
      ${checkbox('errors', 'Only errors')}<button>Filter</button>
      <button type="button" @click=${pause}>${isPaused ? 'Continue' : 'Pause'}</button></form>
    <p class="soft small" id="live" role="status">${standstill() ?? 'New requests appear at the top.'}</p>
    ${alert(progress.problem)}${missingServers(trace.unreachable)}
    <div @keyup=${noteInput} @pointerdown=${noteInput}>
      ${trace.requests.length ? table(trace.requests.toReversed()) : html`<p class="blank">No such request is known.</p>`}</div>
    ${when(missed, () => html`<p class="soft small">This page has missed ${count(missed, 'request')}.</p>`)}
    ${copyable(
      command(
        'kvfs trace',
        fields.errors && '--errors',
        flag('--bucket', fields.bucket),
        flag('--user', fields.user),
        flag('--status', fields.status),
        flag('--slower', fields.slower && `${fields.slower}ms`),
      ),
    )}`;
  return { view, follow };
}

/** @param {string[]} [names] */
export const missingServers = (names = []) =>
  when(
    names.length,
    () => html`<p class="banner">No response from
  ${names.join(', ')}. The requests there are missing.</p>`,
  );

/** @param {string} id */
async function explain(id) {
  try {
    const { request, text, fix } = await get('why', { id });
    ask({
      title: `${request.operation} got ${request.status} ${request.error ?? ''}`,
      body: html`${text.split('\n').map(line => html`<p>${named(line)}</p>`)}${step(fix)}${facts([
        ['Object', request.bucket && named(objectOf(request))],
        ['User', named(callerOf(request) || 'no valid key')],
        ['Statement', request.denial?.statement && html`<code>${named(request.denial.statement)}</code>`],
        ['Time', exactly(request.time_ms)],
        ['Client', request.client],
        ['Server', request.server],
      ])}`,
      command: command('kvfs why', id),
    });
  } catch (error) {
    if (!failure(error).isCancelled) ask({ title: 'There is no explanation', body: alert(failure(error).message) });
  }
}

/** @param {Admin.TracedRequest} request */
const objectOf = ({ bucket, key }) => (key ? `${bucket}/${key}` : bucket);

/** @param {Admin.TracedRequest} request */
export const callerOf = ({ account, user }) => (['', 'admin', user].includes(account) ? user : `${account}/${user}`);

/** @param {Admin.TracedRequest} it */
const cells = it => html`<td class="soft wide">${clockTime(it.time_ms)}</td>
  <td class=${it.status >= 400 ? 'risk' : ''}>${it.status}</td><td class="wide">${named(callerOf(it) || '–')}</td>
  <td class="wide">${it.operation}</td>
  <td title=${visible(objectOf(it))}><span class="phone soft">${it.operation} ${named(callerOf(it))}</span>
    ${named(objectOf(it))} <span class="soft">${named(it.reason ?? it.error ?? '')}</span></td>
  <td class="soft number wide">${it.duration_ms.toFixed(it.duration_ms < 10 ? 1 : 0)} ms</td>
  <td class="act">${when(it.status >= 400 || Boolean(it.error), () => quiet('Why?', () => explain(it.id), `Why? ${it.operation} ${visible(objectOf(it))}`))}</td>`;
