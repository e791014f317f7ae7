// What has happened to the cluster, newest first.
import { html, nothing } from './view.js';
import { rowsOf } from './event-rows.js';
import { admin } from './requests.js';
import { state } from './state.js';
import { clockTime, day } from './text.js';
import { named, prose } from './widgets.js';

/** Events that one request fetches. */
const PAGE = 200;

/** Events that the store keeps. */
const KEPT = 10_000;

/** The events of a group have kinds that begin with one of these words. */
const groups = {
  all: ['Everything', ['']],
  nodes: ['Disks', ['node-']],
  data: ['Data and repairs', ['data-', 'deletes-', 'repairs-', 'metadata-']],
  coordinators: ['Servers', ['server-', 'leader-', 'coordinator-', 'cluster-']],
  buckets: ['Buckets', ['bucket-']],
  keys: ['Keys', ['key-']],
  settings: ['Users and settings', ['identity-', 'setting-', 'changed']],
};

/** Kinds that say that something is missing. */
const RISKS = ['server-down', 'node-down', 'node-lost', 'data-reduced', 'deletes-held', 'metadata-outdated'];

const ask = (after, limit = PAGE) => admin('GET', `events?limit=${limit}&after=${after}`);

/** Loads the newest events. */
export async function open() {
  const { events } = await admin('GET', `events?limit=${PAGE}`);
  const page = { events, chosen: { group: 'all', text: '' } };
  return { view: () => view(page), follow: () => follow(page) };
}

/** Adds what has happened since then. */
async function follow(page) {
  const last = () => page.events.at(-1)?.id ?? 0;
  const news = await ask(last());
  const known = last();
  page.events = [...page.events, ...news.events.filter(event => event.id > known)].slice(-KEPT);
}

async function loadOlder(page) {
  const before = page.events[0].id - 1;
  const after = Math.max(0, before - PAGE);
  const older = await ask(after, before - after);
  page.events = [...older.events.filter(event => event.id < page.events[0].id), ...page.events];
  state.draw();
}

function isChosen(chosen, { kind, text, who, key, where }) {
  const [, kinds] = groups[chosen.group];
  return kinds.some(begin => kind.startsWith(begin))
    && [text, who, key, where].join(' ').toLowerCase().includes(chosen.text.toLowerCase());
}

const choose = (chosen, name, event) => {
  chosen[name] = event.target.value;
  state.draw();
};

const line = ({ time, kind, text, who, key, where }) => html`<tr>
  <td class="soft when">${clockTime(time)}</td>
  <td class=${RISKS.includes(kind) ? 'risk' : ''}>${where ? html`<strong>${named(where)}</strong> ` : nothing}${prose(text)}</td>
  <td class="soft author">${who ? named(who) : nothing}${key ? html` <code class="wide">${key}</code>` : nothing}</td>
</tr>`;

/** Returns the rows, with a heading for each day. */
function rows(shown) {
  let last;
  return shown.map(event => {
    const today = day(event.time);
    const heading = today === last ? nothing : html`<tr class="group"><th colspan="3">${today}</th></tr>`;
    last = today;
    return [heading, line(event)];
  }).flat();
}

/** Returns the newest events for the overview. */
export const recent = events => (events.length === 0 ? nothing : html`<section aria-labelledby="recent">
  <header><h2 id="recent">What has happened</h2><a href="#/activity">Show everything</a></header>
  <table class="list events"><tbody>${rows(rowsOf(events).slice(-5).reverse())}</tbody></table>
</section>`);

function view(page) {
  const { events, chosen } = page;
  const shown = rowsOf(events).filter(event => isChosen(chosen, event)).reverse();
  const hasOlder = events.length > 0 && events.length < KEPT && events[0].id > 1;
  return html`<header class="head">
      <h1>What has happened</h1>
      <div class="tools">
        <label><span class="hidden">Kind</span><select name="kind" @change=${event => choose(chosen, 'group', event)}>${
          Object.entries(groups).map(([name, [text]]) =>
            html`<option value=${name} ?selected=${name === chosen.group}>${text}</option>`)}</select></label>
        <label><span class="hidden">Find a disk, bucket or key</span><input type="search" name="search" placeholder="Find a name"
          .value=${chosen.text} @input=${event => choose(chosen, 'text', event)}></label>
      </div>
    </header>
    ${shown.length ? html`<table class="list events"><tbody>${rows(shown)}</tbody></table>`
      : html`<p class="soft">${events.length ? 'Nothing of this kind has happened.' : 'Nothing has happened yet.'}</p>`}
    ${hasOlder ? html`<p class="cause"><button @click=${() => loadOlder(page)}>Show older events</button></p>` : nothing}`;
}
