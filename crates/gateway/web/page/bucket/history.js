// The tab "History": a timeline of the changes in a folder. The reader picks a moment, and sees the plan to restore it.
import { html, nothing } from '../view.js';
import { changeHistory, failure, get } from '../api.js';
import { may } from '../caller.js';
import { askToChange } from '../controls.js';
import { field } from '../dialog.js';
import { command, visible } from '../names.js';
import { events } from '../queue.js';
import { attempt } from '../state.js';
import { clockTime, day, number } from '../text.js';
import { alert, exactly, inputOf, named, onClock, quiet, when } from '../widgets.js';
import { numberOf, readFeed } from './feed.js';
import { barsOf, eventsOf, isSame, isSameEvent, markMoves, momentAt, pointsOf } from './moments.js';
import { addressOf, folderOf } from './place.js';
import { Preview } from './preview.js';
import { askForHistory } from './settings.js';
import { legend, timelineView } from './timeline.js';
import { listsVersions, restoreButtons } from './version-dialogs.js';

/** @typedef {import('./place.js').Place} Place */
/** @typedef {import('./moments.js').Stop} Stop */
/** @typedef {import('../console.js').Visit} Visit */

/** The changes that the timeline reads at first, and at most. A restore can go further back. */
const DEPTH = 20_000;
const MOST_CHANGES = 200_000;

/** This many deletes or overwrites in a row are taken for one large event. It is a guess. */
const BULK = 100;

/** Time between two looks for new changes, in ms. */
const OFTEN = 5000;

/** Each zoom divides the span by this, down to a second. */
const ZOOM = 5;

/** @type {(visit: Visit, place: Place) => Promise<import('../console.js').Page>} */
export async function open(visit, place) {
  if (!place.summary.has_history) return { view: () => invitation(place) };
  const history = new History(visit, place);
  try {
    await history.load(DEPTH);
    if (history.beginsWithinLoss()) await history.load(MOST_CHANGES);
  } catch (error) {
    if (failure(error).status !== 403) throw error;
    return { view: () => ownFolders(place) };
  }
  events.addEventListener(
    'ended',
    () =>
      attempt(history, async () => {
        await history.follow();
        history.preview.refresh();
      }),
    { signal: visit.signal },
  );
  return { view: () => history.view(), follow: () => Date.now() - history.askedAt >= OFTEN && history.follow() };
}

class History {
  /** @type {import('./moments.js').Point[]} */
  points = [];
  /** @type {Stop[]} */
  snapshots = [];
  /** @type {Stop[]} */
  stops = [];
  /** @type {import('./moments.js').Counts[]} */
  bars = [];
  /** @type {import('./moments.js').Span | undefined} */
  zoomed;
  /** @type {string | undefined} */
  problem;
  span = { from: 0, to: 1 };
  /** The times that can be restored, by the clock of the store. */
  restorable = { from: 0, to: 1 };
  cursor = '';
  depth = 0;
  isComplete = true;
  askedAt = 0;
  /** The most that the clock of the store can be ahead of the browser's, in ms. */
  clockAhead = 0;

  /**
   * @param {Visit} visit
   * @param {Place} place
   */
  constructor(visit, place) {
    this.visit = visit;
    this.place = place;
    this.preview = new Preview(visit, place);
  }

  /** @param {number} depth */
  async load(depth) {
    const report = may('monitor') ? await get('bucket/history', { bucket: this.place.bucket }) : undefined;
    this.snapshots = (report?.cursors ?? [])
      .filter(it => it.kind === 'snapshot' && !it.is_lost)
      .map(it => ({
        time: Date.parse(it.created_at),
        start: { snapshot: it.name },
        kind: 'snapshot',
        title: it.name,
        where: '',
      }));
    const { points, first, last } = await this.read({ last: depth });
    Object.assign(this, { points, depth, isComplete: numberOf(first.end) - numberOf(first.start) < depth });
    markMoves(points);
    this.advance(last);
  }

  /** Returns whether the oldest changes that were read are the rest of a large delete or overwrite. */
  beginsWithinLoss() {
    const oldest = this.points.slice(0, BULK);
    return !this.isComplete && oldest.length === BULK && oldest.every(it => it.kind !== 'added');
  }

  async follow() {
    const after = this.cursor;
    const { points, last } = await this.read({ after });
    if (after !== this.cursor) return;
    if (points.length) this.preview.isOutdated = true;
    if (this.points.length + points.length > MOST_CHANGES) this.isComplete = false;
    this.points = this.points.concat(points).slice(-MOST_CHANGES);
    markMoves(this.points.slice(-points.length - BULK));
    this.advance(last);
  }

  /** @param {import('./feed.js').Start} start */
  async read(start) {
    this.askedAt = Date.now();
    const points = [];
    const pages = [];
    for await (const page of readFeed(this.place, start, this.visit.signal)) {
      points.push(...pointsOf(page.changes.splice(0)));
      pages.push(page);
      if (points.length > MOST_CHANGES) break;
    }
    return { points, first: pages[0], last: pages[pages.length - 1] };
  }

  /** @param {import('./feed.js').FeedPage} page The newest one. */
  advance(page) {
    this.cursor = page.cursor;
    this.restorable = { from: Date.parse(page.restorable_since), to: Date.parse(page.now) };
    this.clockAhead = this.restorable.to - this.askedAt;
    this.arrange();
  }

  /** Computes the bars and the stops. A move of the handle does not change them. */
  arrange() {
    const { from, to } = this.restorable;
    const begin = this.isComplete ? from : Math.max(from, this.points[0]?.time ?? to);
    const span = this.zoomed ?? { from: Math.min(begin, to - 1), to };
    const points = this.points.filter(it => it.time >= span.from && it.time <= span.to);
    const earlier = this.points[this.points.indexOf(points[0]) - 1];
    const isCut = earlier ? isSameEvent(earlier, points[0], span) : !this.isComplete;
    this.span = span;
    this.bars = barsOf(points, span);
    this.stops = [...this.snapshots, ...eventsOf(points, span, isCut)].sort((a, b) => a.time - b.time);
  }

  /** @param {boolean} isIn */
  zoom(isIn) {
    const { from, to } = this.span;
    const length = Math.min(Math.max((to - from) / ZOOM, 1000), to - from);
    const begin = Math.max(from, Math.min((this.preview.moment?.time ?? to) - length / 2, to - length));
    this.zoomed = isIn ? { from: begin, to: begin + length } : undefined;
    this.arrange();
    this.visit.draw();
  }

  /** @param {Event} event */
  enter(event) {
    const time = new Date(inputOf(event).value).getTime();
    if (Number.isNaN(time)) return;
    const now = Date.now() + this.clockAhead;
    const problem =
      (time > now && 'This time is in the future.') ||
      (time < this.restorable.from && `The history begins ${exactly(this.restorable.from)}.`);
    this.preview.pick(momentAt(time), problem || undefined);
  }

  /** @param {Stop} stop */
  stopView(stop) {
    const { moment } = this.preview;
    const isSnapshot = stop.kind === 'snapshot';
    const isChosen = isSame(moment, stop);
    const where = isSnapshot ? 'snapshot' : stop.where.slice(this.place.prefix.length);
    return html`<li class=${moment && (isChosen || stop.time > moment.time) ? 'undone' : ''}>
      <button aria-current=${isChosen ? 'true' : nothing} @click=${() => this.preview.pick(stop)}>
        <i class=${`sign ${stop.kind}`}></i> <strong>${named(stop.title)}</strong>
        <time class="soft">${clockTime(stop.time)}</time>
        <span class="soft">${named([stop.by && `by ${stop.by}`, where].filter(Boolean).join(' · '))}</span>
        <span class="soft">${day(stop.time)}</span></button></li>`;
  }

  view() {
    const { place, preview, span, bars, stops } = this;
    const { moment } = preview;
    const snapshot = moment?.start.snapshot;
    const inSpan = stops.filter(it => it.time >= span.from && it.time <= span.to);
    return html`${alert(this.problem)}<section class="card timeline" aria-label="Timeline">
        <header>${legend(bars)}<div class="several">
          <input type="datetime-local" name="time" step="1" aria-label="Exact time" .value=${moment ? onClock(moment.time) : ''}
            @change=${(/** @type {Event} */ event) => this.enter(event)}>
          ${quiet('Zoom in', () => this.zoom(true))}${when(this.zoomed, () => quiet('Show all', () => this.zoom(false)))}
          ${when(may('operate'), () =>
            snapshot
              ? quiet('Remove the snapshot', () => removeSnapshot(place, snapshot))
              : quiet('Take a snapshot', () => takeSnapshot(place)),
          )}</div></header>
        ${timelineView({ span, bars, stops: inSpan, moment, pick: it => preview.pick(it) })}
        ${when(
          !this.isComplete,
          () => html`<p class="soft small">These are from the last ${number(this.depth)} changes of the
          bucket. You can enter any time since ${exactly(this.restorable.from)}. ${when(this.depth < MOST_CHANGES, () =>
            quiet('Look further back', () => attempt(this, () => this.load(MOST_CHANGES))),
          )}</p>`,
        )}
      </section>
      <div class="restore">${preview.view()}
        <section class="card moments" aria-labelledby="moments"><h2 id="moments">Go back to before…</h2>
          <ol>${stops.toReversed().map(it => this.stopView(it))}</ol>
          <p class="soft small">${stops.length ? '' : 'Nothing has changed in this time.'}
            The history begins ${exactly(this.restorable.from)}.</p></section></div>`;
  }
}

/** @param {Place} place */
const invitation = place => html`${when(
  listsVersions(place),
  () => html`<div class="blank"><h2>This bucket has versions</h2>
    <p>Deleted and replaced files can come back from their old versions.</p>
    <p class="several">${restoreButtons(place)}</p></div>`,
)}<div class="blank"><h2>This bucket has no history</h2>
  <p>A history keeps each file that is deleted or replaced. You can then put a folder, or the whole bucket, back to any
    moment. Clients notice nothing.</p>
  <button class="main" @click=${() => askForHistory(place)}>Keep a history</button></div>`;

/** @param {Place} place */
const ownFolders = ({ bucket, summary }) => html`<div class="blank"><h2>You may not read the history of this folder</h2>
  ${summary.own.folders.map(it => html`<a href=${addressOf(bucket, folderOf(it.prefix), 'history')}>The history of ${named(it.prefix)}</a>`)}</div>`;

/** @param {Place} place */
const takeSnapshot = ({ bucket }) =>
  askToChange({
    title: `Take a snapshot of ${bucket}`,
    body: html`<p>A snapshot names the current state, and copies nothing. Until you remove it, the history keeps everything
    after it.</p>${field('name', 'Name', { example: 'before-migration' })}`,
    action: 'Take the snapshot',
    command: ({ name }) => command('kvfs snapshot create', bucket, name || 'NAME'),
    run: ({ name }) => changeHistory(bucket, { action: 'create-snapshot', name }),
  });

/** @type {(place: Place, name: string) => void} */
const removeSnapshot = ({ bucket }, name) =>
  askToChange({
    title: `Remove the snapshot ${visible(name)}?`,
    body: html`<p>The history discards what it has kept only for this snapshot. The current files stay.</p>`,
    action: 'Remove',
    command: command('kvfs snapshot remove', bucket, name),
    run: () => changeHistory(bucket, { action: 'remove-snapshot', name }),
  });
