// What repairs do, and the chunks that lack a copy over time.
import { html, nothing, svg } from './view.js';
import { may } from './caller.js';
import { diskName, isAway } from './node.js';
import { admin } from './requests.js';
import { attempt, state } from './state.js';
import { count, number, sentence, size, time } from './text.js';

/** The most points of the curve. */
const MOST_POINTS = 600;

/** Size of the curve. */
const WIDTH = 640;
const HEIGHT = 150;

/** The chunks that lack a copy, since the page was opened: pairs of a time in ms and a number. */
let history = [];
const control = { problem: undefined, isBusy: false };

/** The node whose new disk is being filled: `addr`, `copies`, `copy_bytes`, and `end` in ms once that is done. */
let replaced;

/** Shows the progress of the repair after the disk of a node was replaced. */
export function follow({ addr, copies, copy_bytes }) {
  replaced = { addr, copies, copy_bytes };
}

const lackingIn = health => health?.counts.incomplete ?? 0;

/** Adds the present state to the curve. A complete store begins a new one. */
export function remember({ data, nodes, health }) {
  const node = nodes.find(({ addr }) => addr === replaced?.addr);
  if (node && isAway(node)) {
    // The node has failed again after its repair, so the notice would confuse.
    if (replaced.end) replaced = undefined;
  } else if (node && (data.state === 'safe' || health?.code === 'moving')) {
    replaced.end ??= Date.now();
  }

  const lacking = lackingIn(health);
  const isOver = lacking === 0 && (history.at(-1)?.[1] ?? 0) === 0;
  history = isOver ? [] : [...history, [Date.now(), lacking]].slice(-MOST_POINTS);
}

function hide() {
  replaced = undefined;
  state.draw();
}

/** Returns what has happened since a new disk is used. It says that this is done only if the health report does. */
export function notice({ data, health }) {
  if (!replaced) return nothing;
  const { addr, copies, copy_bytes: bytes, end } = replaced;
  const lacking = lackingIn(health);
  const all = copies ? `${count(copies, 'copy', 'copies')}, ${size(bytes)}` : '';
  const present = lacking
    ? `The store creates the missing copies again${all && ` (${all})`}. ${count(lacking, 'chunk still lacks',
      'chunks still lack')} a copy, ${size(data.copy_bytes)} to copy.`
    : 'The store is checking whether all copies are there.';
  const result = copies
    ? `all its copies were there again: ${all}`
    : 'no copies were missing. The new disk gets its share of the data';
  return html`<div class="done notice" role="status"><p><strong>${diskName(addr)} uses its new disk.</strong>
    ${end ? `At ${time(end)}, ${result}.` : present}</p>
    ${end ? html`<button class="quiet" @click=${hide}>Hide</button>` : nothing}</div>`;
}

const pause = paused => attempt(control, async () => {
  state.status.data = await admin('POST', 'repair', { paused });
});

export function view({ data, health, unreachable }) {
  const isPaused = data.paused !== 'nothing';
  if (!health.repair && !isPaused) return nothing;
  return html`<section aria-labelledby="repair">
    <header><h2 id="repair">${isPaused ? 'Repairs are paused' : 'Repair'}</h2>
      <button class="quiet" ?hidden=${!may('operate')} ?disabled=${control.isBusy} @click=${() => pause(isPaused ? 'nothing' : 'most')}>
        ${isPaused ? 'Continue' : 'Pause'}</button></header>
    ${history.length > 1 && !unreachable ? curve(data.seconds_left ?? 0) : nothing}
    <p class="soft small">${health.repair ? sentence(health.repair) : nothing}</p>
    ${control.problem ? html`<p class="risk" role="alert">${control.problem}</p>` : nothing}
  </section>`;
}

/** Returns the curve with its expected end. */
function curve(secondsLeft) {
  const [begin, now] = [history[0][0], history.at(-1)[0]];
  const end = now + secondsLeft * 1000;
  const present = history.at(-1)[1];
  const most = Math.max(...history.map(([, chunks]) => chunks), 1);
  const x = at => (at - begin) / Math.max(end - begin, 1) * (WIDTH - 12);
  const y = chunks => 12 + (1 - chunks / most) * (HEIGHT - 40);

  const line = history.map(([at, chunks]) => `${x(at).toFixed(1)} ${y(chunks).toFixed(1)}`).join('L');
  const isLate = x(now) > WIDTH / 2;
  return html`<svg class="curve" viewBox=${`0 0 ${WIDTH} ${HEIGHT}`} role="img"
      aria-label=${`${count(present, 'chunk lacks', 'chunks lack')} a copy`}>
    <line class="zero" x1="0" x2=${WIDTH} y1=${y(0)} y2=${y(0)}/>
    <path class="area" d=${`M0 ${y(0)}L${line}L${x(now)} ${y(0)}z`}/>
    <path class="line" d=${`M${line}`}/>
    ${secondsLeft ? svg`<path class="ahead" d=${`M${x(now)} ${y(present)}L${x(end)} ${y(0)}`}/>` : nothing}
    <circle class="dot" cx=${x(now)} cy=${y(present)} r="4.5"/>
    <text x=${x(now) + (isLate ? -10 : 10)} y=${Math.max(y(present) - 10, 14)} text-anchor=${isLate ? 'end' : 'start'}>
      ${number(present)} ${present === 1 ? 'lacks' : 'lack'} a copy</text>
    <text class="fine" x="0" y=${HEIGHT - 2}>${time(begin)}</text>
    <text class="fine" x=${WIDTH - 12} y=${HEIGHT - 2} text-anchor="end">${time(end)}</text>
  </svg>`;
}
