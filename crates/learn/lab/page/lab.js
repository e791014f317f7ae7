// The player. The address contains everything: the story, its seed, the faults that the reader added, and the moment.
import { html, nothing, render, svg } from './view.js';
import { grouped, title } from './titles.js';
import { legend, square } from './glyphs.js';
import { clockAt, placeOf, prepare, stateAt } from './recording.js';
import { layout, stage } from './stage.js';
import { diagram } from './diagram.js';
import { answerInWords, commandInWords, eventInWords } from './words.js';

const FIRST = 'replication-survives-a-dead-node';

/** Lines of the script that are shown at once. */
const LINES = 12;

const faults = [
  ['kill', 'Kill'], ['cut-power', 'Cut the power of'], ['start', 'Start'], ['pause', 'Pause'], ['resume', 'Resume'],
  ['unplug', 'Unplug'], ['connect', 'Connect'], ['flip', 'Flip a bit on'], ['fill', 'Fill the disk of'],
];
const bugs = [
  ['', 'none'], ['early-answers', 'nodes answer before they sync'], ['nodes-forget-syncs', 'nodes do not sync'],
  ['coordinators-forget-syncs', 'coordinators do not sync'],
];

const isCalm = matchMedia('(prefers-reduced-motion: reduce)').matches;
const player = { x: 0, isPlaying: false, speed: 0.5, stops: true, isLoading: false, problem: '', copied: '' };
let stories = [];
let recording;
let drawn;
let loading = new AbortController();

// A website has a file for each story, and cannot run others.
const isRecorded = () => stories.some(story => story.file);

// The frame, if this page is a part of another page.
const frame = window.frameElement;

const query = () => new URLSearchParams(location.search);
const time = us => (us < 1e5 ? `${(us / 1000).toFixed(1)} ms` : `${(us / 1e6).toFixed(us < 1e7 ? 2 : 1)} s`);
const stepAt = x => Math.max(0, recording.steps.findLastIndex(step => step.x <= x + 1e-6));

/** Returns where the recording of an address is. */
function source(address) {
  const named = stories.filter(story => story.name === address.get('story'));
  const story = named.find(story => story.plant === address.get('plant')) ?? named[0];
  return story?.file ?? `recording?${address}`;
}

async function fetchRecording(address, signal) {
  const answer = await fetch(source(address), { signal }).catch(() => {
    throw new Error('The lab does not respond. If it has stopped, run “kvfs lab” again.');
  });
  if (!answer.ok) throw new Error(await answer.text());
  return answer.json();
}

/** Loads the story of the address, and shows its moment. Steps can share a moment; `place` tells them apart. */
async function load() {
  const address = query();
  if (!address.has('story')) address.set('story', FIRST);
  loading.abort();
  loading = new AbortController();
  const { signal } = loading;
  Object.assign(player, { isLoading: true, isPlaying: false, problem: '' });
  draw();

  const { found, problem = '' } = await fetchRecording(address, signal)
    .then(json => ({ found: json }), error => ({ problem: error.message }));
  // The reader has asked for another story meanwhile.
  if (signal.aborted) return;
  Object.assign(player, { isLoading: false, problem });
  if (!found) return draw();
  recording = prepare(found);
  drawn = undefined; // The pictures are for the machines of the old story.
  const x = address.has('place') ? Number(address.get('place')) : placeOf(recording, Number(address.get('t') ?? 0));
  player.x = Math.max(0, Math.min(recording.length, x || 0));
  document.title = `${title(recording.header)}, kvfs lab`;
  measure();
}

/** Returns the moment that the page shows, as the address names it. */
const present = () => ({ t: Math.round(clockAt(recording, player.x)), place: Math.ceil(player.x * 1e4) / 1e4 });

function setMoment(address, moment) {
  for (const part of ['t', 'place']) {
    if (moment[part] === undefined) address.delete(part);
    else address.set(part, moment[part]);
  }
}

/** Changes the address, and loads its story again at `moment`. */
function change(name, value, moment = present()) {
  clearTimeout(player.later);
  const address = query();
  if (Array.isArray(value)) {
    address.delete(name);
    value.forEach(one => address.append(name, one));
  } else if (value) address.set(name, value);
  else address.delete(name);
  // Faults and planted bugs belong to the story in which the reader has added them.
  if (name === 'story') for (const part of ['then', 'plant', 'sabotage']) address.delete(part);
  setMoment(address, moment);
  history.pushState(null, '', `?${address}`);
  load();
}

function go(x) {
  player.x = Math.max(0, Math.min(recording.length, x));
  player.isPlaying = false;
  clearTimeout(player.later);
  player.later = setTimeout(remember, 250);
  draw();
}

/** Writes the moment into the address, so that the link leads back here. */
function remember() {
  const address = query();
  setMoment(address, present());
  history.replaceState(null, '', `?${address}`);
}

function event(way) {
  const { moments } = recording;
  const next = way > 0 ? moments.find(x => x > player.x + 1e-6) : moments.findLast(x => x < player.x - 1e-6);
  if (next !== undefined) go(next);
}

function step(way) {
  const next = recording.steps[stepAt(player.x) + way];
  go(next ? next.x : way > 0 ? recording.length : 0);
}

const isAtEnd = step => player.x >= step.end - 1e-6;

let before = 0;
function toggle() {
  const now = stepAt(player.x);
  if (player.x >= recording.length) player.x = 0;
  else if (!player.isPlaying && isAtEnd(recording.steps[now])) player.x = recording.steps[now + 1]?.x ?? player.x;
  player.isPlaying = !player.isPlaying;
  before = performance.now();
  if (player.isPlaying) requestAnimationFrame(tick);
  else remember();
  draw();
}

function tick(now) {
  if (!player.isPlaying) return;
  const { end } = recording.steps[stepAt(player.x)];
  // The first frame may have begun before the click.
  player.x += (Math.min(100, Math.max(0, now - before)) / 1000) * player.speed;
  before = now;
  // The results of a step stay, together with its text, until the reader goes on.
  if (player.x >= recording.length || (player.stops && player.x >= end)) return go(end);
  draw();
  requestAnimationFrame(tick);
}

addEventListener('keydown', press => {
  const isControl = press.target.closest?.('select, button, a, summary, input:not([type=range])');
  if (!recording || (isControl && press.key === ' ') || press.target.matches?.('select')) return;
  const keys = {
    ' ': toggle,
    ArrowRight: () => (press.shiftKey ? step(1) : event(1)),
    ArrowLeft: () => (press.shiftKey ? step(-1) : event(-1)),
  };
  if (!keys[press.key]) return;
  press.preventDefault();
  keys[press.key]();
});

const sign = path => svg`<path d=${path}/>`;
const signs = { play: sign('M3 1.5v11l9-5.5z'), pause: sign('M3 2h3v10H3zM8 2h3v10H8z'), back: sign('M11 1.5v11L4 7zM2 2h2v10H2z'), next: sign('M3 1.5v11L10 7zM10 2h2v10h-2z') };
const icon = (label, shape, action) => html`<button class="icon" aria-label=${label} @click=${action}><svg width="14" height="14" aria-hidden="true">${shape}</svg></button>`;
const choice = (values, chosen) => values.map(([value, text]) => html`<option value=${value} .selected=${value === chosen}>${text}</option>`);

function page() {
  const state = stateAt(recording, player.x);
  const now = stepAt(player.x);
  const clock = clockAt(recording, player.x);
  return html`
    <a class="skip" href="#story">Skip to the story</a>
    ${frame ? nothing : bar()}
    ${progress()}
    <main aria-busy=${player.isLoading}>
      ${telling(now)}
      <div class="pictures">
        <section aria-label="Cluster">
          <div class="canvas">${drawn ? stage(recording, state, player.x, drawn.at) : nothing}</div>
          <ul class="legend">${legend.map(([kind, text]) => html`<li><svg width="11" height="11" aria-hidden="true">${square(kind, 0, 0, 11)}</svg>${text}</li>`)}</ul>
        </section>
        ${film(now, clock)}
        ${quorums(state)}
      </div>
      <aside>${rules(state)}${isRecorded() ? nothing : [changes(clock), elsewhere()]}</aside>
    </main>`;
}

/** Says that a story is loading, or why it could not be loaded. */
const progress = () => html`<p class=${player.problem ? 'progress risk' : 'progress'} role="status">${player.problem
  ? html`${player.problem} <button class="link" @click=${load}>Try again</button>`
  : player.isLoading ? 'The story is loading…' : nothing}</p>`;

function bar() {
  const names = stories.filter(story => !story.plant && !story.is_elsewhere).map(story => story.name);
  return html`<header class="bar">
      <strong class="brand"><svg width="39" height="11" aria-hidden="true">${[0, 14, 28].map(x => square('held', x, 0, 11))}</svg>kvfs lab</strong>
      <label class="choose"><span class="hidden">Story</span>
        <select @change=${picked => change('story', picked.target.value, {})}>${grouped(names).map(({ part, titles }) =>
          html`<optgroup label=${part}>${choice(titles, recording.header.name)}</optgroup>`)}</select></label>
      <button class="end" @click=${copyLink}>${player.copied || 'Copy link to this moment'}</button>
    </header>`;
}

async function copyLink() {
  remember();
  try {
    await navigator.clipboard.writeText(location.href);
    player.copied = 'Link copied';
  } catch {
    player.copied = 'Copy it from the address bar';
  }
  draw();
  setTimeout(() => {
    player.copied = '';
    draw();
  }, 2000);
}

/** The text of the story, and the lines of the script with their results. */
function telling(now) {
  const { steps, header } = recording;
  const { title: heading, text, lines } = steps[now];
  const isOver = now === steps.length - 1 && player.x >= recording.length;
  // The buttons are above the text, so that they stay where they are.
  return html`<section class="tell" id="story" aria-label="Story">
    <h1>${title(header)}</h1>
    <p class="turn"><button ?disabled=${player.x === 0} @click=${() => step(player.x > steps[now].x ? 0 : -1)}>Back</button>
      ${forward(steps[now], isOver)}</p>
    <div class="text" aria-live="polite">
      <p class="soft small">Step ${now + 1} of ${steps.length}</p>
      <h2>${heading}</h2>
      <p>${text.replaceAll(' = ', '\u00a0=\u00a0')}</p>
      <ol class="lines">${around(lines.filter(line => !line.passed || !/^(let|allow-errors) /.test(line.text))).map(result)}</ol>
      ${isOver && lines.some(line => !line.passed) ? html`<p class="risk small">The story ends here, because the last result is not the one that the script expects.
        ${query().has('then') ? 'Undo your change to see the other steps.' : ''}</p>` : nothing}
    </div>
  </section>`;
}

/** Returns the lines to show: the last results, and some lines that follow. */
function around(lines) {
  const done = lines.filter(line => line.x <= player.x + 1e-6).length;
  const begin = Math.max(0, Math.min(done - LINES + 2, lines.length - LINES));
  return lines.slice(begin, begin + LINES);
}

/** The button that leads through the story: first it plays a step, then it shows the text of the next one. */
function forward(now, isOver) {
  const [label, action] = isOver ? ['Start again', () => go(0)]
    : player.isPlaying ? ['Skip to the result', () => go(now.end)]
      : isAtEnd(now) ? ['Next step', () => step(1)]
        : ['Play this step', isCalm ? () => go(now.end) : toggle];
  return html`<button class="main" @click=${action}>${label}</button>`;
}

/** A line of the script. Its result has a place from the start, so that nothing moves when it appears. */
function result({ text, answer, passed, x }) {
  const isDone = x <= player.x + 1e-6;
  const words = commandInWords(text);
  return html`<li class=${!isDone ? 'ahead' : passed ? '' : 'risk'} title=${text}>${words ? html`<span>${words}</span>` : html`<code>${text}</code>`}
    <span class="answer">${answerInWords(answer)}</span></li>`;
}

function film(now, clock) {
  return html`<section class="film" aria-label="Timeline">
    <div class="controls">
      ${icon(player.isPlaying ? 'Pause' : 'Play', player.isPlaying ? signs.pause : signs.play, toggle)}
      ${icon('Previous event', signs.back, () => event(-1))}
      ${icon('Next event', signs.next, () => event(1))}
      <output>${time(clock)}</output>
      <span class="soft small wide">since the start. Long waits are shortened.</span>
      <label class="small speed">Speed <select @change=${picked => { player.speed = Number(picked.target.value); }}>${choice([['0.1', 'slow'], ['0.5', 'normal'], ['2', 'fast']], String(player.speed))}</select></label>
      <label class="small"><input type="checkbox" .checked=${player.stops} @change=${click => { player.stops = click.target.checked; }}> Stop at each step</label>
    </div>
    ${drawn ? slider(now, clock) : nothing}
    <details><summary class="small">Read the events as text</summary>
      <ol class="small">${told().map(one => html`<li><span class="soft">${time(one.t)}</span> ${one.words}</li>`)}</ol></details>
    <details><summary class="small">What the parts and signs mean</summary>
      <dl class="key small">${parts.map(([name, text]) => html`<dt>${name}</dt><dd>${text}</dd>`)}</dl></details>
  </section>`;
}

/** Returns the last events before the present moment, oldest first. */
function told() {
  const found = [];
  let nth = recording.events.findLastIndex(event => event.x <= player.x + 1e-6);
  for (; nth >= 0 && found.length < 12; nth -= 1) {
    const [event, words] = [recording.events[nth], eventInWords(recording.events[nth])];
    if (words) found.unshift({ t: event.t, words });
  }
  return found;
}

const parts = [
  ['client', 'A program that stores and reads objects. An object is a file with a name.'],
  ['gateway', 'Takes the requests of clients, and sends the bytes to the data nodes.'],
  ['dn1, dn2, …', 'Data nodes. Each keeps bytes on its own disk.'],
  ['coord1, …', 'Coordinators. They keep the list of all objects, and of the nodes that have the bytes. Each small square is one of the last changes of the list. It is filled when the change is final.'],
  ['leads, term 3', 'One of several coordinators decides about changes. Each time that a new one is elected, the number of the term grows.'],
  ['chunk', 'A piece of an object. The four characters next to it, such as 7a7a, are the start of a hash of its bytes. Equal bytes have equal hashes.'],
  ['small dot', 'This disk does not have the chunk.'],
  ['timeline', 'Time runs to the right. Each thin line is a message from one machine to another, and blue lines carry bytes. A blue bar is a disk that writes. An orange cross is a machine that goes off.'],
];

function slider(now, clock) {
  const { picture, labels, x, left, right, height } = drawn.film;
  const { steps } = recording;
  return html`<div class="diagram" .style=${`height:${height}px`}>${picture}
    <ol>${steps.map((one, nth) => html`<li .style=${`left:${labels[nth]}px`}><button title=${one.title} aria-label=${`Step ${nth + 1}: ${one.title}`} aria-current=${nth === now ? 'step' : nothing} @click=${() => go(one.x)}>${nth + 1}</button></li>`)}</ol>
    <div class="later" .style=${`left:${x(player.x)}px`}></div>
    <input type="range" min="0" max=${recording.length} step="0.01" aria-label="Time" aria-valuetext=${`${time(clock)}, step ${now + 1}: ${steps[now].title}`}
      .style=${`left:${left - 8}px;width:calc(100% - ${left + right - 16}px)`} .value=${String(player.x)} @input=${moved => go(Number(moved.target.value))}></div>`;
}

/**
 * Shows how the uploads would have ended if a write needed fewer or more disks. Only stories that explain the number
 * have this table: their principle says "W = 2".
 */
function quorums(state) {
  const needed = Number(/\bW = (\d)/.exec(recording.header.principle)?.[1]);
  if (!needed || ['plant', 'sabotage'].some(name => query().has(name))) return nothing;
  const writes = recording.writes.filter(write => write.end <= player.x + 1e-6).slice(drawn?.at.narrow ? -2 : -5);
  const rows = [
    [1, 'If it breaks right after the success, the data is lost.'],
    [2, 'If one breaks, the other has the data.'],
    [3, 'While a single node is off, no write succeeds.'],
  ];
  return html`<section class="quorums" aria-labelledby="quorums"><h2 id="quorums">How many disks must have the data before a write succeeds?</h2>
    <table class="small"><thead><tr><th>A write needs</th>${writes.map(write => html`<th>${write.name}</th>`)}</tr></thead>
      <tbody>${rows.map(([count, effect]) => html`<tr class=${count === needed ? 'real' : ''}><th><strong>${count} of 3 disks${count === needed ? ', as here' : ''}.</strong> ${effect}</th>
        ${writes.map(write => outcome(state, write, count, count === needed))}</tr>`)}</tbody></table></section>`;
}

/** Returns which machines were on at the present moment, and at the end of each step since `begin`. */
function moments(state, begin) {
  recording.ends ??= recording.steps.map(({ end }) => ({ end, up: stateAt(recording, end).up }));
  const past = recording.ends.filter(({ end }) => end >= begin && end <= player.x + 1e-6);
  return [state.up, ...past.map(({ up }) => up)];
}

/** Says how an upload would have ended if it needed `count` disks, and whether its data was in danger since then. */
function outcome(state, { chunks, end }, count, isReal) {
  const confirmed = [...chunks.values()];
  if (confirmed.some(nodes => nodes.length < count)) return html`<td class="risk">fails</td>`;
  const machines = moments(state, end);
  const off = nodes => Math.max(...machines.map(up => nodes.filter(node => !up.get(node)?.up).length));
  // With fewer disks, nobody knows which of the nodes had the data when the write succeeded.
  const isAtRisk = confirmed.some(nodes => off(nodes) >= (isReal ? nodes.length : count));
  return isAtRisk ? html`<td class="risk">succeeds, can be lost</td>` : html`<td>succeeds</td>`;
}

function rules(state) {
  return html`<section aria-labelledby="rules"><h2 id="rules">Checked at every moment</h2>
    <ul class="rules">${recording.rules.filter(rule => isUseful(rule, state)).map(rule => {
      const broken = state.broken.get(rule);
      return html`<li class=${broken ? 'risk' : ''}><strong>${broken ? 'broken' : 'holds'}</strong>
        <span>${rule}${broken ? html`<br><span class="small">${broken.why}. <button class="link" @click=${() => go(broken.x)}>Show that moment</button></span>` : nothing}</span></li>`;
    })}</ul>
    ${isRecorded() ? nothing : html`<label class="small">Plant a bug <select @change=${picked => plant(picked.target.value)}>${choice([...bugs, ['sabotage', recording.header.sabotage_does]], query().has('sabotage') ? 'sabotage' : query().get('plant') ?? '')}</select></label>`}</section>`;
}

/** Rules about several coordinators say nothing about a single one. */
const isUseful = (rule, { broken }) => broken.has(rule) || recording.coordinators.length > 1 || !rule.includes('coordinators');

/** Plants a bug of the simulator, or the one that the script of the story brings along. */
function plant(name) {
  const address = query();
  address.delete('sabotage');
  if (name === 'sabotage') address.set('sabotage', '1');
  history.replaceState(null, '', `?${address}`);
  change('plant', name === 'sabotage' ? '' : name, { t: present().t });
}

/** Faults that the reader adds at the present moment. The story runs again with them. */
function changes(clock) {
  const added = query().getAll('then');
  const machines = [...recording.nodes, ...recording.coordinators, ...recording.gateways];
  function add(submit) {
    submit.preventDefault();
    const { fault, machine } = submit.target.elements;
    change('then', [...added, `${Math.round(clock)}us:${fault.value}:${machine.value}`]);
  }
  return html`<section aria-labelledby="change"><h2 id="change">Change what happens next</h2>
    <form class="change" @submit=${add}><select name="fault" aria-label="Fault">${choice(faults)}</select>
      <select name="machine" aria-label="Machine">${choice(machines.map(name => [name, name]))}</select>
      <button ?disabled=${player.isLoading || player.problem}>Do it now</button></form>
    ${added.length ? html`<p class="small soft">Play on to see what follows.</p>` : nothing}
    <ul class="added small">${added.map((fault, nth) => html`<li>${described(fault)} <button class="link" @click=${() => change('then', added.toSpliced(nth, 1), { t: parseInt(fault, 10) })}>Undo</button></li>`)}</ul></section>`;
}

/** The demos that need a terminal, because they measure memory, run commands, or read files. */
const elsewhere = () => html`<details><summary class="small">Demos for your terminal</summary>
  <ul class="added small">${stories.filter(story => story.is_elsewhere).map(story => html`<li><code>kvfs demo ${story.name}</code>
    ${story.principle}</li>`)}</ul></details>`;

function described(fault) {
  const [at, what, who] = fault.split(':');
  return `${time(parseInt(at, 10))}: ${what} ${who}`;
}

function draw() {
  render(recording ? page() : progress(), document.body);
  if (frame) frame.style.height = `${document.body.offsetHeight + 2}px`;
}

/** Computes the pictures for the present width. */
function measure() {
  draw();
  const [canvas, strip] = ['.canvas', '.film'].map(name => document.querySelector(name));
  // A page that is hidden has no width. A later `resize` measures again.
  if (!canvas?.clientWidth) return;
  drawn = { at: layout(recording, canvas.clientWidth), film: diagram(recording, strip.clientWidth) };
  draw();
}

stories = await (await fetch('stories')).json();
await load();
addEventListener('resize', measure);
addEventListener('popstate', () => load());
document.documentElement.dataset.ready = 'yes';
