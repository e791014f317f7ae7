// Opens the page of the address, and draws the frame around it.
//
// The module of a page exports `open`, which fetches its data and returns a `Page`. The state of the page lives in that
// call. When the reader leaves, its signal aborts its requests. The bar, the page, the queue and the dialog are drawn
// separately, so a new status does not redraw a list of files.
import { html, nothing, render } from './view.js';
import * as activity from './activity.js';
import { failure, get } from './api.js';
import * as bucket from './bucket/page.js';
import * as bucketList from './bucket-list.js';
import * as caller from './caller.js';
import * as dashboard from './dashboard.js';
import * as dialog from './dialog.js';
import * as identities from './identities.js';
import * as login from './login.js';
import * as nodes from './nodes.js';
import { mark } from './overview.js';
import * as provider from './provider.js';
import * as queue from './queue.js';
import * as repair from './repair.js';
import { revokeSession, session, signOut, useLink } from './requests.js';
import { state } from './state.js';
import { decode } from './text.js';
import * as traffic from './traffic.js';
import { focus, named, prose, quiet, when } from './widgets.js';

/**
 * @typedef {object} Visit The address `#/buckets/photos/2026/?history` has the parts `photos`, `2026` and an empty one.
 * @property {string[]} parts
 * @property {string} tab What follows the question mark.
 * @property {AbortSignal} signal
 * @property {() => void} draw Redraws the page alone.
 */

/**
 * @typedef {object} Page
 * @property {() => unknown} view
 * @property {() => unknown} [follow] Fetches news. The page is redrawn after each call.
 * @property {(visit: Visit) => Promise<void> | undefined} [move] Shows another address, if it can keep its state.
 */

/** Time between two requests for news, in ms. */
const OFTEN = 1000;

const monitors = () => caller.may('monitor');

/** @type {{ name: string, title: string, isShown: () => boolean, open: (visit: Visit) => Promise<Page> }[]} */
const ROUTES = [
  { name: '', title: 'Overview', isShown: monitors, open: dashboard.open },
  { name: 'buckets', title: 'Buckets', isShown: () => true, open: it => (it.parts[0] ? bucket : bucketList).open(it) },
  { name: 'access', title: 'Access', isShown: caller.managesAccess, open: identities.open },
  { name: 'requests', title: 'Requests', isShown: monitors, open: traffic.open },
  { name: 'servers', title: 'Servers', isShown: monitors, open: nodes.open },
  { name: 'activity', title: 'Activity', isShown: monitors, open: activity.open },
];

/** Other names of pages, which bookmarks can have. */
const ALIASES = new Map([['keys', ['access', 'keys']], ['nodes', ['servers']], ['traffic', ['requests']]]);

const bar = Object.assign(document.createElement('header'), { className: 'bar' });
const main = Object.assign(document.createElement('main'), { id: 'main', tabIndex: -1 });

/** @type {{ hash?: string, route?: object, page?: Page, error?: unknown, newsError?: unknown }} */
let shown = {};
let stop = new AbortController();
let reason = '';
let isAsking = false;

function address() {
  const [path, tab = ''] = location.hash.split('?');
  const [, first = '', ...rest] = path.split('/').map(decode);
  const [name, ...parts] = [...ALIASES.get(first) ?? [first], ...rest];
  const available = ROUTES.filter(it => it.isShown());
  const route = available.find(it => it.name === name);
  return route ? { route, parts, tab } : { route: available[0], parts: [], tab: '' };
}

function drawBar() {
  const { route } = address();
  render(html`<button class="skip" @click=${() => main.focus()}>Skip the navigation</button>
    <a class="brand" href="#/">${monitors() ? mark(state.problem ? undefined : state.status)
      : html`<img src="mark.svg" alt="" width="26" height="26">`}<strong>kvfs</strong></a>
    <nav aria-label="Pages">${ROUTES.filter(it => it.isShown()).map(it => html`<a href=${`#/${it.name}`}
      aria-current=${it === route ? 'page' : nothing}>${it.title}</a>`)}</nav>
    <div class="end"><span class="soft small who">${named(caller.caller().name)}</span>
      <button class="link" @click=${revokeAndLeave}>Sign out</button></div>`, bar);
}

/** @param {unknown} error */
function explain(error) {
  const { leader, status, message } = failure(error);
  if (leader) return html`This server is not the leader. <a href=${`${leader}/ui/`}>Sign in at ${leader}</a>`;
  // The only conflict while a page is loaded is that the administrator has no access key for S3.
  return html`${prose(message)} ${when(status === 409, () => html`<a href="#/access/keys">Open the keys</a>`)}`;
}

function drawPage() {
  const { page, error, newsError } = shown;
  const outdated = page?.follow && (state.problem ?? newsError);
  render(error
    ? html`<div class="blank"><h1>This page cannot be shown</h1>
        <p class="risk" role="alert">${explain(error)}</p>${quiet('Try again', load)}</div>`
    : html`${when(outdated, () => html`<p class="banner" role="alert">This page may be outdated.
        ${explain(outdated)}</p>`)}${page?.view()}`, main);
}

function draw() {
  if (!session()) {
    document.title = 'Sign in, kvfs';
    render(provider.choice() ?? login.view(reason), document.body);
    return;
  }
  document.title = `${address().route.title}, kvfs`;
  render(html`${bar}${main}${queue.element}${dialog.view()}`, document.body);
  drawBar();
  drawPage();
}

/** Removes everything that belongs to a session. */
function forget() {
  stop.abort();
  queue.clear();
  dialog.close();
  provider.reset();
  shown = {};
  Object.assign(state, { status: undefined, problem: undefined });
}

/** @param {string} why Empty if the reader has signed out. The next person then begins at the first page. */
function leave(why) {
  if (!why) history.replaceState(null, '', location.pathname);
  signOut();
  forget();
  reason = why;
  return load();
}

async function revokeAndLeave() {
  const [hasEnded] = await Promise.all([revokeSession(), leave('')]);
  if (hasEnded || session()) return;
  reason = 'This browser is signed out, but the store could not revoke the session. A copy of it stays valid.';
  draw();
}

async function readStatus() {
  const asked = session();
  if (!monitors() || isAsking) return;
  isAsking = true;
  const news = await get('status', undefined, null)
    .then(status => ({ status, problem: undefined }), problem => ({ problem }));
  isAsking = false;
  if (asked !== session()) return;
  if (news.problem?.status === 401) return leave('Your session has ended.');
  Object.assign(state, news);
  if ('status' in news && news.status.health) repair.remember({ ...news.status, health: news.status.health });
  drawBar();
  if (shown.page?.follow) draw();
}

/** Fetches news while the page is visible. The status can hang without a leader, so the page does not wait for it. */
async function follow() {
  const followed = shown;
  if (session() && !document.hidden) {
    readStatus();
    try {
      await followed.page?.follow?.();
      followed.newsError = undefined;
    } catch (error) {
      if (!failure(error).isCancelled) followed.newsError = error;
    }
  }
  setTimeout(follow, OFTEN);
  if (followed.page?.follow) drawPage();
}

/** @returns {Promise<void>} Loads the page of the address, also if it is open already. */
async function load() {
  delete document.documentElement.dataset.ready;
  stop.abort();
  stop = new AbortController();
  const { signal } = stop;
  state.signal = signal;
  shown.route = undefined;

  /** @type {typeof shown} */
  const next = {};
  try {
    await useLink().catch(error => { reason = error.message; });
    await provider.resume();
    await (session() ? caller.load() : provider.load());
    if (session() && !signal.aborted) {
      if (!shown.hash) draw();
      if (!state.status) readStatus();
      const { route, parts, tab } = address();
      next.route = route;
      next.page = await route.open({ parts, tab, signal, draw: drawPage });
    }
  } catch (error) {
    next.error = error;
  }
  if (signal.aborted) return;
  if (next.error && failure(next.error).status === 401) return leave('Your session has ended.');

  // Another page must not inherit what was typed into this one.
  const isOther = shown.hash !== undefined && shown.hash !== location.hash;
  if (isOther) render(nothing, main);
  shown = { ...next, hash: location.hash };
  draw();
  if (isOther) {
    focus('main');
    scrollTo(0, 0);
  }
  document.documentElement.dataset.ready = 'yes';
}

async function navigate() {
  dialog.closeIfLeft();
  const { route, parts, tab } = address();
  const moving = route === shown.route && shown.page?.move?.({ parts, tab, signal: stop.signal, draw: drawPage });
  if (!moving) return load();
  shown.hash = location.hash;
  await moving;
}

// Objects have the origin of this page, and must not be loaded as its scripts. A policy cannot name an IPv6 address.
// There, only the other rules protect: no text becomes part of the page without the template module.
if (/^[a-z\d.:-]+$/.test(location.host)) {
  const policy = { httpEquiv: 'Content-Security-Policy', content: `script-src ${location.origin}/ui/` };
  document.head.append(Object.assign(document.createElement('meta'), policy));
}
document.body.replaceChildren();

Object.assign(state, { draw, begin: load });
addEventListener('hashchange', navigate);
addEventListener('resize', drawPage);
// Another tab has signed in or out.
addEventListener('storage', ({ key }) => {
  if (key !== 'session' && key !== null) return;
  forget();
  load();
});
load();
setTimeout(follow, OFTEN);
