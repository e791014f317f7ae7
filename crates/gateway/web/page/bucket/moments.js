// Turns the changes of a folder into the bars of its timeline, and into the moments that a reader may want back.
//
// If 400 files are deleted within seconds, that is one event, and its moment is the place before the first delete.
import { count, number } from '../text.js';
import { cursorBefore } from './feed.js';
import { folderOf } from './place.js';

/** @typedef {'added' | 'changed' | 'deleted' | 'restored'} Kind */
/** @typedef {Record<Kind, number>} Counts */
/** @typedef {{ time: number, kind: Kind, key: string, cursor: string }} Point A change of a current object. */
/** @typedef {{ from: number, to: number }} Span In ms since 1970. */
/** @typedef {{ time: number, start: import('./feed.js').Start }} Moment */
/** @typedef {Moment & { kind: Kind | 'snapshot', title: string, where: string }} Stop An event or a snapshot. */

/** @type {Kind[]} */
export const KINDS = ['added', 'changed', 'deleted', 'restored'];

export const BARS = 96;

/** A longer pause ends an event, in ms. In a long span, the width of a bar counts instead. */
const PAUSE = 2000;

/** With more events than this, those of each bar become one. */
const MOST_EVENTS = 150;

/** @type {(changes: import('./feed.js').Change[]) => Point[]} */
export const pointsOf = changes => changes.filter(it => it.before?.state !== it.after?.state).map(it => ({
  time: Date.parse(it.time),
  kind: (it.restored !== null && 'restored') || (!it.after && 'deleted') || (it.before ? 'changed' : 'added'),
  key: it.key,
  cursor: it.cursor,
}));

/** @type {(points: Point[], span: Span) => Counts[]} */
export function barsOf(points, span) {
  const bars = Array.from({ length: BARS }, noCounts);
  for (const point of points) bars[barOf(point, span)][point.kind] += 1;
  return bars;
}

/**
 * Returns the events, oldest first.
 * @param {Point[]} points
 * @param {Span} span
 * @param {boolean} isCut Whether the oldest event may have begun before these points.
 * @returns {Stop[]}
 */
export function eventsOf(points, span, isCut) {
  const runs = split(points, (a, b) => !isSameEvent(a, b, span));
  const events = (runs.length > MOST_EVENTS ? split(points, (a, b) => barOf(a, span) !== barOf(b, span)) : runs).map(describe);
  if (isCut && events.length) events[0].title = `The last ${events[0].title}; there may be more before`;
  return events;
}

/** @type {(a: Point, b: Point, span: Span) => boolean} Returns whether a change continues the one before it. */
export const isSameEvent = (a, b, span) => a.kind === b.kind && b.time - a.time <= Math.max(PAUSE, (span.to - span.from) / BARS);

/** @type {(a: Moment | undefined, b: Moment) => boolean} */
export const isSame = (a, b) => JSON.stringify(a?.start) === JSON.stringify(b.start);

/** @type {(time: number) => Moment} */
export const momentAt = time => ({ time, start: { since: new Date(time).toISOString() } });

/** @returns {Counts} */
const noCounts = () => ({ added: 0, changed: 0, deleted: 0, restored: 0 });

/** @type {(point: Point, span: Span) => number} */
const barOf = ({ time }, { from, to }) => Math.max(0, Math.min(Math.floor(BARS * (time - from) / (to - from)), BARS - 1));

/** @type {(points: Point[], isBorder: (a: Point, b: Point) => boolean) => Point[][]} */
function split(points, isBorder) {
  /** @type {Point[][]} */
  const groups = [];
  points.forEach((point, nth) => {
    if (nth === 0 || isBorder(points[nth - 1], point)) groups.push([]);
    groups[groups.length - 1].push(point);
  });
  return groups;
}

/** @type {(points: Point[]) => Stop} */
function describe(points) {
  const [first] = points;
  const counts = noCounts();
  const seen = new Set();
  let where = first.key;
  for (const { kind, key } of points) {
    if (!seen.has(kind + key)) counts[kind] += 1;
    seen.add(kind + key);
    if (key !== where) where = folderOf(where);
    while (!key.startsWith(where)) where = folderOf(where.slice(0, -1));
  }
  const kinds = KINDS.filter(it => counts[it]).sort((a, b) => counts[b] - counts[a]);
  const title = kinds.map((it, nth) => `${nth ? number(counts[it]) : count(counts[it], 'file')} ${it}`).join(', ');
  return { time: first.time, start: { after: cursorBefore(first.cursor) }, kind: kinds[0], title, where };
}
