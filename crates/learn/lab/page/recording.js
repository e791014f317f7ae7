// Turns a recording into the state of the cluster at any moment. This file knows nothing about drawing.

/** Chunks that are shown at once. */
const ROWS = 16;

/** Lengths on the time axis: before a step, after its text, and for a moment at which only logs grow. */
const [BEFORE_STEP, AFTER_STEP, QUIET] = [0.15, 0.3, 0.1];

/**
 * Prepares a recording for the page.
 *
 * Clock time is a bad axis: a put takes 25 ms, and then nothing happens for 30 s. So each event also has a place `x`,
 * and the gap between two moments is as long as the logarithm of the time between them.
 */
export function prepare(recording) {
  const events = withEffectsAfterLines(recording.events);
  const points = place(events);
  const length = points.at(-1)?.x ?? 0;
  const has = name => events.some(event => event.kind === 'process' && event.who === name);
  const machines = recording.machines.filter(has);
  return {
    ...recording,
    events,
    length,
    points,
    steps: steps(recording.header, events, length),
    moments: [...new Set(events.map(event => event.x))],
    gateways: machines.filter(name => name.startsWith('gateway')),
    coordinators: machines.filter(name => name.startsWith('coord')),
    nodes: machines.filter(name => name.startsWith('dn')),
    objects: owners(events),
    writes: writes(events),
    rows: Math.max(8, Math.min(ROWS, new Set(events.filter(event => event.kind === 'copy').map(event => event.chunk)).size)),
  };
}

/**
 * Moves the effects of lines such as `kill` and `corrupt` right behind those lines. A recording lists all lines of a
 * moment before its other events, so the effect of a step's last line would appear in the next step.
 */
function withEffectsAfterLines(events) {
  const lines = Map.groupBy(events.filter(event => event.kind === 'line'), line => line.t);
  const byCause = Map.groupBy(events, event => lines.get(event.t)?.findLast(line => isEffect(event, line)) ?? event);
  return [...byCause.values()].flat();
}

function isEffect({ kind, who, up, node, chunk }, line) {
  const [verb, machine, file = 'all'] = line.text.replace(/^plant /, '').split(' ');
  if (kind === 'process') return machine === who && verb === (up ? 'start' : 'kill');
  return kind === 'copy' && ['corrupt', 'lose', 'wipe'].includes(verb) && [node, 'all'].includes(machine)
    && (file === 'all' || file.startsWith(chunk));
}

/**
 * Gives each event its place, and returns points with a clock time and a place, in order.
 *
 * A step has a place of its own, before everything that happens in it. So each step can be shown, even if it takes no
 * time, and its text can be read first.
 */
function place(events) {
  const ends = new Set(events.map(event => event.until ?? event.t));
  const times = [...new Set([...events.map(event => event.t), ...ends])].sort((a, b) => a - b);
  const isQuiet = event => event.kind === 'log' || event.kind === 'entry';
  const points = [];
  const first = new Map();
  let [x, nth] = [0, 0];
  times.forEach((time, index) => {
    const begin = nth;
    while (events[nth]?.t <= time) nth += 1;
    const here = events.slice(begin, nth);
    if (index > 0) {
      const gap = 0.1 * Math.log1p((time - times[index - 1]) / 200);
      x += here.length > 0 && here.every(isQuiet) ? Math.min(gap, QUIET) : gap;
    }
    first.set(time, x);
    points.push({ time, x });
    for (const event of here) {
      if (event.kind === 'step' && x > 0) x += BEFORE_STEP;
      event.x = x;
      if (event.kind !== 'step') continue;
      x += AFTER_STEP;
      points.push({ time, x: event.x }, { time, x });
    }
  });
  for (const event of events) event.end = Math.max(event.x, first.get(event.until ?? event.t));
  return points;
}

/** Returns the steps of the story. Each has the lines of the script that follow its text, and the place of its end. */
function steps(header, events, length) {
  const steps = [];
  for (const event of events) {
    if (event.kind === 'step') steps.push({ ...event, lines: [] });
    if (event.kind === 'line') {
      if (steps.length === 0) steps.push({ x: 0, t: 0, title: 'The cluster starts', text: sentence(header.principle), lines: [] });
      steps.at(-1).lines.push(event);
    }
  }
  steps.forEach((step, nth) => { step.end = nth + 1 < steps.length ? steps[nth + 1].x - BEFORE_STEP : length; });
  return steps;
}

/**
 * Returns the uploads, with the nodes that confirmed each chunk, in the order of their answers.
 *
 * Messages do not say to which upload they belong. So uploads during other requests are left out.
 */
function writes(events) {
  const [writes, open, sent] = [[], [], new Map()];
  for (const { kind, from, to, what, chunk, lost, end } of events) {
    if (kind !== 'send' || lost) continue;
    if (from === 'client') {
      open.push({ name: /^PUT (.+)$/.exec(what)?.[1], chunks: new Map(), isAlone: true });
      if (open.length > 1) open.forEach(request => { request.isAlone = false; });
    } else if (to === 'client') {
      const request = open.shift();
      if (request?.name && request.isAlone && request.chunks.size) writes.push({ ...request, end, failed: what >= '400' });
    } else if (what === 'data' && open.length === 1) {
      const { chunks } = open[0];
      if (!chunks.has(chunk)) chunks.set(chunk, []);
      sent.set(`${chunk} ${to}`, chunks.get(chunk));
    } else if (what === 'ok' && sent.has(`${chunk} ${from}`)) {
      sent.get(`${chunk} ${from}`).push(from);
      sent.delete(`${chunk} ${from}`);
    }
  }
  return writes;
}

const sentence = text => `${text[0].toUpperCase()}${text.slice(1)}.`;

/** Returns the object that each chunk belongs to. */
function owners(events) {
  const owners = new Map();
  for (const { kind, name, units } of events) {
    if (kind !== 'object') continue;
    units.flatMap(unit => unit.files).forEach(({ chunk }, nth) => owners.set(chunk, { name, nth: nth + 1 }));
  }
  return owners;
}

/** Returns the clock time at place `x`. */
export function clockAt({ points }, x) {
  let [low, high] = [0, points.length - 1];
  while (high - low > 1) {
    const middle = (low + high) >> 1;
    if (points[middle].x <= x) low = middle;
    else high = middle;
  }
  const [from, to] = [points[low], points[high]];
  const part = to.x > from.x ? Math.min(1, Math.max(0, (x - from.x) / (to.x - from.x))) : 0;
  return from.time + (to.time - from.time) * part;
}

/** Returns the place of a clock time, after everything that happens at this time. */
export function placeOf({ points }, time) {
  const last = points.findLastIndex(point => point.time <= time);
  if (time <= 0 || last < 0) return 0;
  const [before, after] = [points[last], points[last + 1]];
  return after ? before.x + (after.x - before.x) * ((time - before.time) / (after.time - before.time)) : before.x;
}

/** Returns the state at place `x`. It is computed from the start, which takes a fraction of a millisecond. */
export function stateAt(recording, x) {
  const state = {
    copies: new Map(), touched: new Map(), up: new Map(), health: new Map(), domains: new Map(),
    logs: new Map(), entries: new Map(), stored: new Map(), names: new Map(), objects: new Map(),
    flying: [], broken: new Map(), last: undefined,
  };
  let nth = 0;
  for (const event of recording.events) {
    if (event.x > x + 1e-9) break;
    nth += 1;
    apply(state, event, x, nth);
  }
  return state;
}

function apply(state, event, x, nth) {
  switch (event.kind) {
    case 'send':
      if (event.end > x) state.flying.push(event);
      break;
    case 'copy':
      state.copies.set(`${event.chunk} ${event.node}`, event.state);
      state.touched.set(event.chunk, nth);
      break;
    case 'process':
      state.up.set(event.who, event);
      break;
    case 'log':
      state.logs.set(event.who, event);
      break;
    case 'entry':
      state.entries.set(event.index, event.what);
      break;
    case 'object':
      state.objects.set(event.name, event.units);
      for (const unit of event.units) {
        for (const { chunk } of unit.files) {
          state.stored.set(chunk, unit);
          // A node that answers too early has no copy yet. Its chunk is shown, too.
          if (!state.touched.has(chunk)) state.touched.set(chunk, nth);
          state.names.set(chunk, new Set([...(state.names.get(chunk) ?? []), event.name]));
        }
      }
      break;
    case 'deleted':
      state.objects.delete(event.name);
      // The last name stays until the chunk is removed.
      for (const names of state.names.values()) if (names.size > 1) names.delete(event.name);
      break;
    case 'health':
      state.health.set(event.node, event.health);
      state.domains.set(event.node, event.domain);
      break;
    case 'broken':
      if (!state.broken.has(event.rule)) state.broken.set(event.rule, event);
      break;
  }
}

/**
 * Returns the chunks to show, in the order in which they were first seen, and the number of the others. They are the
 * damaged ones and those that changed last. Chunks that are gone from all disks give way to those that exist.
 */
export function rowsOf(state, needed) {
  const inState = (...states) =>
    new Set([...state.copies].filter(([, copy]) => states.includes(copy)).map(([name]) => name.split(' ')[0]));
  const [damaged, present] = [inState('damaged'), inState('held', 'writing')];
  const newest = [...state.touched].sort((a, b) => b[1] - a[1]).map(([chunk]) => chunk);
  const rank = chunk => (chunk === newest[0] || damaged.has(chunk) ? 0 : present.has(chunk) || needed.has(chunk) ? 1 : 2);
  const all = newest.toSorted((a, b) => rank(a) - rank(b));
  const chosen = new Set(all.slice(0, ROWS));
  return { rows: [...state.touched.keys()].filter(chunk => chosen.has(chunk)), others: Math.max(0, all.length - ROWS) };
}

/** Returns the chunks of the objects that exist, without those of deleted and overwritten ones. */
export const neededChunks = state =>
  new Set([...state.objects.values()].flat().flatMap(unit => unit.files).map(file => file.chunk));

/** Returns how many nodes have a chunk on disk and can be reached. */
export function readable(recording, state, chunk) {
  const has = node => state.copies.get(`${chunk} ${node}`) === 'held' && state.up.get(node)?.up;
  return recording.nodes.filter(has).length;
}
