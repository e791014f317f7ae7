// Offers the existing buckets in the fields for permissions, and warns about a bucket that does not exist.
import { html } from './view.js';
import { failure, get, send } from './api.js';
import { area, linesOf } from './controls.js';
import { redraw } from './dialog.js';
import { visible } from './names.js';
import { split } from './rights.js';
import { inputOf, when } from './widgets.js';

/** A name is looked up when the typing has rested for so many ms. */
const REST = 300;

/** The most buckets that one search for missing ones asks for. */
const MOST_LOOKUPS = 20;

/**
 * Returns the buckets of these places that do not exist. A list of buckets cannot tell, because it lacks those of other
 * accounts.
 * @type {(places: Iterable<string>, existing: Iterable<string>) => Promise<string[]>}
 */
export async function missingBuckets(places, existing) {
  const known = new Set(['', ...existing]);
  const names = [...new Set([...places].map(it => split(it.replace(/^s3:\/\//, ''))[0]))].filter(it => !known.has(it));
  const found = await Promise.all(
    names.slice(0, MOST_LOOKUPS).map(name =>
      send('HEAD', name, '').then(
        () => [],
        error => (failure(error).status === 404 ? [name] : []),
      ),
    ),
  );
  return found.flat();
}

/** The fields of one dialog in which the reader names buckets or folders. */
export class PlaceFields {
  /** @type {string[]} */
  buckets = [];
  /** @type {Map<string, string[]>} The missing buckets, by the name of the field. */
  missing = new Map();

  constructor() {
    get('buckets', undefined, null).then(
      page => {
        this.buckets = page.buckets.map(it => it.name);
        redraw();
      },
      // Names can still be typed.
      () => {},
    );
  }

  /** @type {(name: string, label: string, example: string) => unknown} Returns a field for one place. */
  one(name, label, example) {
    return html`<label class="field"><span>${label}</span>
        <input name=${name} list=${`${name}-list`} placeholder=${example} required autocomplete="off" spellcheck="false"
          @input=${(/** @type {Event} */ event) => this.check(inputOf(event))}></label>
      <datalist id=${`${name}-list`}>${this.buckets.map(it => html`<option value=${it}></option>`)}</datalist>
      ${this.warning(name)}`;
  }

  /** @type {(name: string, label: string, example: string) => unknown} Returns a field with one place per line. */
  several(name, label, example) {
    /** @param {Event} event */
    const add = event => {
      const list = inputOf(event);
      const field = /** @type {HTMLTextAreaElement} */ (list.form?.elements.namedItem(name));
      field.value = [...new Set([...linesOf(field.value), list.value])].join('\n');
      list.value = '';
      this.check(field);
    };
    return html`<div class="places">
      <div @input=${(/** @type {Event} */ event) => this.check(inputOf(event))}>${area(name, label, { example })}</div>
      ${when(
        this.buckets.length,
        () => html`<select aria-label=${`Choose a bucket to ${name}`} @change=${add}>
          <option value="">Choose a bucket…</option>${this.buckets.map(it => html`<option>${it}</option>`)}</select>`,
      )}${this.warning(name)}</div>`;
  }

  /** @param {{ name: string, value: string }} field */
  async check(field) {
    const { name, value } = field;
    await new Promise(done => setTimeout(done, REST));
    if (field.value !== value) return;
    const missing = await missingBuckets(linesOf(value), this.buckets);
    if (field.value !== value) return;
    this.missing.set(name, missing);
    redraw();
  }

  /** @param {string} name */
  warning(name) {
    const missing = this.missing.get(name) ?? [];
    return html`<div class="risk small" role="status">${missing.map(
      it => html`<p>There is no bucket “${visible(it)}”. Whoever may write the whole bucket can create it.</p>`,
    )}</div>`;
  }
}
