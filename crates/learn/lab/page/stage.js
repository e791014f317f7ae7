// Draws the cluster at one moment: who talks to whom, and which copy is where.
import { nothing, svg } from './view.js';
import { square } from './glyphs.js';
import { neededChunks, readable, rowsOf } from './recording.js';
import { messageInWords } from './words.js';

const ROW = 18;

/** Computes the place of every machine on a stage that is `width` pixels wide. */
export function layout(recording, width) {
  const { coordinators, gateways, nodes } = recording;
  const narrow = width < 640;
  const [left, right] = narrow ? [24, 26] : [150, 116];
  const column = (width - left - right) / nodes.length;
  const top = narrow ? 206 : 190;
  const places = new Map();
  const put = (name, x, y, w, h) => places.set(name, { x, y, w, h, middle: x + w / 2 });

  const heights = gateways.length > 1 ? 30 : 44;
  const head = narrow ? 72 : 0;
  put('client', 1, head + 16, narrow ? 60 : 84, 44);
  const gateway = narrow ? width - 101 : Math.max(150, width * 0.24);
  gateways.forEach((name, nth) => put(name, gateway, head + 8 + nth * (heights + 6), 100, heights));

  const wide = narrow ? (width - 2 - 6 * (coordinators.length - 1)) / coordinators.length : Math.min(184, width * 0.19);
  const gap = narrow ? 6 : 12;
  const from = narrow ? 1 : width - 1 - coordinators.length * wide - (coordinators.length - 1) * gap;
  coordinators.forEach((name, nth) => put(name, from + nth * (wide + gap), 4, wide, narrow ? 58 : 68));
  nodes.forEach((name, nth) => put(name, left + nth * column, top - 42, column, 36));
  return { narrow, width, left, right, column, top, places, height: top + (recording.rows + 1) * ROW + 2 };
}

/** Returns the picture of the cluster in `state` at place `x`. */
export function stage(recording, state, x, at) {
  const needed = neededChunks(state);
  const { rows, others } = rowsOf(state, needed);
  return svg`<svg class="stage" width=${at.width} height=${at.height} role="img" aria-label=${summary(recording, state, needed)}>
    ${box(at, 'client', 'a program')}
    ${recording.gateways.map(name => box(at, name, 'takes requests', state.up.get(name)?.up === false))}
    ${recording.coordinators.map(name => coordinator(at, state, name, recording.coordinators.length === 1))}
    ${recording.nodes.map(name => node(at, state, name))}
    ${rows.map((chunk, row) => line(recording, { ...state, needed }, at, rows, row, x))}
    ${others ? svg`<text class="fine" x=${at.left + 6} y=${at.top + rows.length * ROW + 12}>and ${others} other chunks</text>` : nothing}
    ${state.flying.slice(-24).map(message => flight(recording, at, rows, message, x))}
  </svg>`;
}

/** A machine with its name, and what it does if there is room. */
function box(at, name, role, isOff = false) {
  const { x, y, w, h, middle } = at.places.get(name);
  const hasRole = h > 40 && !at.narrow;
  return svg`<rect class=${isOff ? 'gone' : 'box'} x=${x} y=${y} width=${w} height=${h} rx="4"/>
    <text class=${isOff ? 'name dead' : 'name'} x=${middle} y=${y + h / 2 + (hasRole ? -2 : 5)} text-anchor="middle">${name}</text>
    <text class="fine" x=${middle} y=${y + h / 2 + 14} text-anchor="middle">${hasRole ? role : ''}</text>`;
}

function coordinator(at, state, name, isOnly) {
  const { x, y, w, h } = at.places.get(name);
  const log = state.logs.get(name);
  const isOff = !state.up.get(name)?.up;
  const last = log?.last ?? 0;
  const entries = Array.from({ length: Math.min(last, at.narrow ? 5 : 8) }, (_, nth) => last - nth).reverse();
  const role = isOff ? 'off' : isOnly || !log?.leads ? '' : w < 170 ? 'leads' : `leads, term ${log.term}`;
  const newest = state.entries.get(last);
  return svg`<rect class=${isOff ? 'gone' : 'box'} x=${x} y=${y} width=${w} height=${h} rx="4"/>
    <text class=${isOff ? 'name dead' : 'name'} x=${x + 9} y=${y + 19}>${name}</text>
    <text class=${isOff ? 'role risk' : 'role'} x=${x + w - 9} y=${y + (at.narrow ? 52 : 19)} text-anchor="end">${role}</text>
    ${entries.map((entry, nth) => svg`<rect class=${entry <= log.applied ? 'entry committed' : 'entry'} x=${x + 9 + nth * 13} y=${y + 30} width="10" height="10"/>`)}
    <text class="fine" x=${x + 9} y=${y + h - 9}>${at.narrow ? '' : newest ? `${last}: ${newest}` : isOnly ? 'lists all objects' : last ? `${last} changes` : ''}</text>`;
}

function node(at, state, name) {
  const { x, y, w, middle } = at.places.get(name);
  const process = state.up.get(name);
  const isOff = !process?.up;
  const health = state.health.get(name);
  const word = isOff ? process?.why || 'not started' : health && health !== 'up' ? health : state.domains.get(name) ?? '';
  const isBad = isOff || (health && health !== 'up');
  return svg`<rect class=${isOff ? 'gone' : 'box'} x=${x + 3} y=${y} width=${w - 6} height=${at.height - y - 2} rx="4"/>
    <text class=${isOff ? 'name dead' : 'name'} x=${middle} y=${y + 17} text-anchor="middle">${name}</text>
    <text class=${isBad ? 'fine risk' : 'fine'} x=${middle} y=${y + 32} text-anchor="middle">${at.narrow && word.length > 6 ? '' : word}</text>`;
}

/** The copies of one chunk. */
function line(recording, state, at, rows, row, x) {
  const chunk = rows[row];
  const y = at.top + row * ROW + ROW / 2;
  const name = nameOf(recording, state, chunk);
  const isFirst = name && (row === 0 || nameOf(recording, state, rows[row - 1]) !== name);
  const copies = readable(recording, state, chunk);
  const unit = state.stored.get(chunk);
  const isDeleted = unit && !state.needed.has(chunk);
  const isShort = unit && !isDeleted && copies < (unit.files.length === 1 ? 2 : 1);
  const isLeft = !unit && recording.writes.some(write => write.failed && write.end <= x && write.chunks.has(chunk));
  const confirmed = unit?.files.find(file => file.chunk === chunk).nodes ?? [];
  const signs = recording.nodes.map(node => {
    const copy = state.copies.get(`${chunk} ${node}`) ?? (confirmed.includes(node) ? 'missing' : undefined);
    if (copy !== 'held') return copy;
    return state.up.get(node)?.up ? (isLeft ? 'left' : 'held') : 'away';
  });
  const away = signs.filter(sign => sign === 'away').length;
  const unused = isLeft ? 'not stored' : isDeleted && 'deleted';
  return svg`${isFirst && !at.narrow ? svg`<text class="object" x="0" y=${y + 4}>${name.slice(0, 15)}</text>` : nothing}
    <text class="fine" x=${at.left - 8} y=${y + 4} text-anchor="end">${at.narrow ? chunk.slice(0, 2) : chunk.slice(0, 4)}</text>
    ${recording.nodes.map((node, nth) => square(signs[nth], at.places.get(node).middle - 6.5, y - 6.5, 13))}
    <text class=${isShort ? 'count risk' : 'count'} x=${at.width - at.right + 8} y=${y + 4}>${unused && !at.narrow ? unused : label(at, copies, away, unit)}</text>`;
}

/** Returns the names of the objects that have a chunk, or of the upload that has sent it. */
function nameOf(recording, state, chunk) {
  const names = state.names.get(chunk);
  if (names) return [...names].join(', ');
  return recording.writes.find(write => write.chunks.has(chunk))?.name ?? recording.objects.get(chunk)?.name;
}

function label({ narrow }, copies, away, unit) {
  if (narrow) return String(copies);
  if (!unit) return '';
  if (unit.files.length > 1) return copies ? 'shard' : away ? 'shard, off' : 'lost shard';
  const all = copies + away;
  return `${all} ${all === 1 ? 'copy' : 'copies'}${away ? `, ${away} off` : ''}`;
}

/** Draws a message on its way. */
function flight(recording, at, rows, message, x) {
  const [from, to] = [end(at, rows, message.from, message.to, message), end(at, rows, message.to, message.from, message)];
  const part = Math.min(1, (x - message.x) / (message.end - message.x || 1));
  const [left, top] = [from.x + (to.x - from.x) * part, from.y + (to.y - from.y) * part];
  const isData = message.what === 'data';
  const isLost = message.lost && part > 0.5;
  const sign = isLost
    ? svg`<path class="lost" d=${`M${left - 4} ${top - 4}l8 8m0-8l-8 8`}/>`
    : isData
      ? svg`<rect class="parcel" x=${left - 6} y=${top - 6} width="12" height="12"/>`
      : svg`<circle class="signal" cx=${left} cy=${top} r="3.5"/>`;
  const text = message.what === 'ok' || isData ? '' : messageInWords(message.what);
  // Between boxes that are side by side, the text is above the line, so that it covers neither of them.
  const isLevel = Math.abs(from.y - to.y) < 30;
  const tag = isLevel ? [(from.x + to.x) / 2, Math.min(from.y, to.y) - 8, 'middle'] : [left + 10, top + 4, 'start'];
  return svg`<path class=${isData ? 'trail data' : 'trail'} d=${`M${from.x} ${from.y}L${left} ${top}`}/>${sign}
    ${at.narrow ? nothing : svg`<text class="tag" x=${tag[0]} y=${tag[1]} text-anchor=${tag[2]}>${text}</text>`}`;
}

/** Returns where the way of a message ends: at the row of its chunk, or at the box of the machine. */
function end(at, rows, name, other, { chunk }) {
  const place = at.places.get(name);
  const row = rows.indexOf(chunk);
  if (name.startsWith('dn') && row >= 0) return { x: place.middle, y: at.top + row * ROW + ROW / 2 };
  const away = at.places.get(other);
  const isBeside = Math.abs(place.y - away.y) < 50;
  if (isBeside) return { x: place.middle + Math.sign(away.middle - place.middle) * (place.w / 2), y: place.y + place.h / 2 };
  return { x: place.middle, y: away.y > place.y ? place.y + place.h : place.y };
}

/** Says what the picture shows. */
function summary(recording, state, needed) {
  const off = [...state.up.values()].filter(process => !process.up).map(process => `${process.who} is off.`);
  const short = [...needed].filter(chunk => state.stored.get(chunk).files.length === 1 && readable(recording, state, chunk) < 2);
  const leader = [...state.logs.values()].find(log => log.leads && state.up.get(log.who)?.up);
  const copies = short.length ? `${short.length} chunks have fewer than two copies.` : 'Every stored chunk has at least two copies.';
  return [leader ? `${leader.who} leads.` : 'No coordinator leads.', ...off, copies].join(' ');
}
