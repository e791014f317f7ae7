// Turns the changes of a folder into the bars of its timeline, and into the moments that a reader may want back.
//
// If 400 files are deleted within seconds, that is one event, and its moment is the place before the first delete.
import { count, number } from '../text.js';
import { cursorBefore } from './feed.js';
import { folderOf } from './place.js';

/** @typedef {'added' | 'changed' | 'deleted' | 'restored'} Kind */
/** @typedef {Record<Kind, number>} Counts */
/**
 * @typedef {{ time: number, kind: Kind, key: string, cursor: string, etag?: string, author?: string,
 *   isCopy: boolean, isMove?: boolean }} Point A change of a current object.
 */
/** @typedef {{ from: number, to: number }} Span In ms since 1970. */
/** @typedef {{ time: number, start: import('./feed.js').Start }} Moment */
/** @typedef {Moment & { kind: Kind | 'moved' | 'snapshot', title: string, where: string, by?: string }} Stop An event or a snapshot. */

/** @type {Kind[]} */
export const KINDS = ['added', 'changed', 'deleted', 'restored'];

export const BARS = 96;

/** A longer pause ends an event, in ms. In a long span, the width of a bar counts instead. */
const PAUSE = 2000;

/** The longest time between the copy and the delete of a move, in ms. It is a guess. */
const MOVE_MS = 10_000;

/** An event names at most so many authors. */
const MOST_AUTHORS = 3;

/** With more events than this, those of each bar become one. */
const MOST_EVENTS = 150;

/** @type {(changes: import('./feed.js').Change[]) => Point[]} */
export const pointsOf = changes =>
  changes
    .filter(it => it.before?.state !== it.after?.state)
    .map(it => ({
      time: Date.parse(it.time),
      kind: (it.restored !== null && 'restored') || (!it.after && 'deleted') || (it.before ? 'changed' : 'added'),
      key: it.key,
      cursor: it.cursor,
      author: it.author,
      isCopy: it.kind === 'copy',
      etag: (it.after ?? it.before)?.etag,
    }));

/**
 * Marks each delete that follows a copy of its file, and that copy. An upload counts as a copy only if it has the same
 * name in another folder.
 * @param {Point[]} points
 */
export function markMoves(points) {
  /** @type {Map<string, Point[]>} */
  const added = new Map();
  for (const point of points.filter(it => !it.isMove)) {
    const [named, copied] = [`${point.etag} ${point.key.slice(folderOf(point.key).length)}`, `${point.etag}`];
    if (point.kind === 'added') {
      for (const file of point.isCopy ? [named, copied] : [named]) {
        if (!added.get(file)?.push(point)) added.set(file, [point]);
      }
    }
    if (point.kind !== 'deleted') continue;
    /** @param {string} file */
    const take = file => {
      const copies = added.get(file) ?? [];
      while (copies.at(-1)?.isMove) copies.pop();
      const copy = copies.pop();
      return copy && copy.key !== point.key && point.time - copy.time <= MOVE_MS ? copy : undefined;
    };
    const copy = take(named) ?? take(copied);
    if (!copy) continue;
    copy.isMove = true;
    point.isMove = true;
  }
}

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
  const events = (runs.length > MOST_EVENTS ? split(points, (a, b) => barOf(a, span) !== barOf(b, span)) : runs).map(
    describe,
  );
  if (isCut && events.length) events[0].title = `The last ${events[0].title}; there may be more before`;
  return events;
}

/** @type {(a: Point, b: Point, span: Span) => boolean} Returns whether a change continues the one before it. */
export const isSameEvent = (a, b, span) =>
  kindOf(a) === kindOf(b) && b.time - a.time <= Math.max(PAUSE, (span.to - span.from) / BARS);

/** @type {(a: Moment | undefined, b: Moment) => boolean} */
export const isSame = (a, b) => JSON.stringify(a?.start) === JSON.stringify(b.start);

/** @type {(time: number) => Moment} */
export const momentAt = time => ({ time, start: { since: new Date(time).toISOString() } });

/** @param {Point} point */
const kindOf = point => (point.isMove ? 'moved' : point.kind);

/** @returns {Counts} */
const noCounts = () => ({ added: 0, changed: 0, deleted: 0, restored: 0 });

/** @type {(point: Point, span: Span) => number} */
const barOf = ({ time }, { from, to }) =>
  Math.max(0, Math.min(Math.floor((BARS * (time - from)) / (to - from)), BARS - 1));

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
  const counts = { ...noCounts(), moved: 0 };
  const seen = new Set();
  // A move counts once, at its old place.
  const counted = points.filter(it => !it.isMove || it.kind === 'deleted');
  let where = (counted[0] ?? first).key;
  for (const point of counted.length ? counted : points) {
    const { key } = point;
    const kind = kindOf(point);
    if (!seen.has(kind + key)) counts[kind] += 1;
    seen.add(kind + key);
    if (key !== where) where = folderOf(where);
    while (!key.startsWith(where)) where = folderOf(where.slice(0, -1));
  }
  const kinds = [...KINDS, /** @type {const} */ ('moved')]
    .filter(it => counts[it])
    .sort((a, b) => counts[b] - counts[a]);
  const title = kinds.map((it, nth) => `${nth ? number(counts[it]) : count(counts[it], 'file')} ${it}`).join(', ');
  return {
    time: first.time,
    start: { after: cursorBefore(first.cursor) },
    kind: kinds[0],
    title,
    where,
    by: authorsOf(points),
  };
}

/** @param {Point[]} points Returns who has made these changes, or `undefined` if the store names nobody. */
function authorsOf(points) {
  const known = [...new Set(points.flatMap(it => it.author ?? []))];
  if (known.length === 0) return undefined;
  const hasOthers = known.length > MOST_AUTHORS || points.some(it => !it.author);
  return `${known.slice(0, MOST_AUTHORS).join(', ')}${hasOthers ? ' and others' : ''}`;
}
