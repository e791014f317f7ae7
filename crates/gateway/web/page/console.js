// The frame of all pages: the navigation, the status that is asked for regularly, and who is signed in.
import { html, nothing, render } from './view.js';
import * as activity from './activity.js';
import * as buckets from './buckets.js';
import * as caller from './caller.js';
import * as dialog from './dialog.js';
import * as identities from './identities.js';
import * as login from './login.js';
import * as nodes from './nodes.js';
import * as overview from './overview.js';
import * as provider from './provider.js';
import * as refused from './refused.js';
import * as repair from './repair.js';
import * as traffic from './traffic.js';
import { admin, isAdmin, session, signOut, useLink } from './requests.js';
import { state } from './state.js';
import { decode } from './text.js';

/**
 * Each page with its name in the address. `load` fetches what it needs besides the status, and `follow` what has
 * changed since then.
 */
const pages = [
  ['', 'Overview', overview],
  ['traffic', 'Traffic', traffic],
  ['nodes', 'Nodes', nodes],
  ['buckets', 'Buckets', buckets],
  ['access', 'Access', identities],
  ['activity', 'Activity', activity],
];

/** Time between two requests for the status, in ms. */
const OFTEN = 1000;

let reason = '';
let problem;
let isRefused = false;
let loaded;
let timer;

/** Returns the parts of the address, such as `['buckets', 'photos', 'cat.jpg']`. */
function place() {
  const [, name = '', ...rest] = location.hash.split('/').map(decode);
  return name === 'keys' ? ['access', 'keys'] : [name, ...rest];
}

/** Returns the pages that the user can see. With an access key, these are the buckets and perhaps "Access". */
const available = () => pages.filter(([name]) =>
  isAdmin() || name === 'buckets' || (name === 'access' && caller.managesAccess()));
const pageOf = name => available().find(([known]) => known === name) ?? available()[0];

function frame([name, , page]) {
  const { status } = state;
  const isReady = loaded === location.hash && (status || !isAdmin() || page === traffic);
  const notice = state.problem ?? problem;
  return html`<button class="skip" @click=${() => document.querySelector('main').focus()}>Skip the navigation</button>
    <header class="bar"><a class="brand" href="#/">${overview.mark(status)}<strong>kvfs</strong></a>
      <nav aria-label="Pages">${available().map(([to, text]) => html`<a href=${`#/${to}`}
        aria-current=${to === name ? 'page' : nothing}>${text}</a>`)}</nav>
      <div class="end">
        <span class="soft small who">${caller.caller().name}</span>
        <button class="link" @click=${leave}>Sign out</button></div></header>
    <main id="main" tabindex="-1">
      ${notice ? html`<p class="risk notice" role="alert">${notice}</p>` : nothing}
      ${isReady && !problem ? (isRefused ? refused : page).view() : nothing}
    </main>${dialog.view()}`;
}

function draw() {
  const [name, title] = pageOf(place()[0]);
  const isIn = Boolean(session());
  const headline = state.status && overview.answer(state.status)[0].replace('.', '');
  document.title = isIn ? `${name ? title : headline ?? title}, kvfs` : 'Sign in, kvfs';
  render(isIn ? frame(pageOf(place()[0])) : provider.choice() ?? login.view(reason), document.body);
}

/** Ends the session, here and with an explanation. */
function leave(event, why = '') {
  signOut();
  clearTimeout(timer);
  Object.assign(state, { status: undefined, problem: undefined });
  reason = why;
  loaded = undefined;
  dialog.close();
  provider.reset();
  provider.load().then(draw);
  draw();
}

/** Returns the message for people, with the way to the gateway that can answer. */
function explain(error) {
  if (error.leader) {
    return html`This gateway does not lead. <a href=${`${error.leader}/ui/`}>Sign in at ${error.leader}</a>`;
  }
  // The only conflict while a page is loaded is that the administrator has no access key for S3.
  if (error.status === 409) return html`${error.message} <a href="#/access/keys">Open the keys</a>`;
  return error.message;
}

/** Asks for the status, and again after a while if the page is visible. */
async function follow() {
  clearTimeout(timer);
  if (!isAdmin() || document.hidden) return;
  try {
    // The gateway knows its traffic also while no coordinator responds.
    if (pageOf(place()[0])[2] === traffic) await traffic.refresh();
    state.status = await admin('GET', 'status');
    if (loaded === location.hash) await pageOf(place()[0])[2].follow?.();
    state.problem = undefined;
    repair.remember(state.status);
  } catch (error) {
    if (error.status === 401) return leave(undefined, 'Your session has ended.');
    state.problem = explain(error);
  }
  draw();
  clearTimeout(timer);
  timer = setTimeout(follow, OFTEN);
}

/** Loads the page of the address. */
async function open() {
  delete document.documentElement.dataset.ready;
  try {
    await useLink();
  } catch (error) {
    return leave(undefined, error.message);
  }
  await provider.resume();
  await (session() ? caller.load() : provider.load());
  const { hash } = location;
  const [name, , page] = pageOf(place()[0]);
  // The rest of the address of a page that the user cannot see means nothing to the one that is shown instead.
  const parts = name === place()[0] ? place().slice(1) : [];
  let wasRefused = false;
  problem = undefined;
  if (session()) {
    try {
      await Promise.all([state.status ?? follow(), page.load?.(...parts)]);
    } catch (error) {
      if (error.status === 401) return leave(undefined, 'Your session has ended.');
      wasRefused = error.status === 403 && page === buckets && !isAdmin();
      if (!wasRefused) problem = explain(error);
    }
  }
  // The reader may have gone on.
  if (hash !== location.hash) return;
  loaded = hash;
  isRefused = wasRefused;
  draw();
  document.documentElement.dataset.ready = 'yes';
}

state.draw = draw;
state.begin = open;
addEventListener('hashchange', open);
document.addEventListener('visibilitychange', follow);
open();
