// The parts that the pages of "Access" and the settings of a bucket share.
import { html, nothing } from './view.js';
import { ask } from './dialog.js';
import { attempt, state } from './state.js';
import { count } from './text.js';
import { lookOf, whole } from './widgets.js';

/** @typedef {import('./iam.js').Holder} Holder */
/** @typedef {Record<string, string>} Fields The values of a form. */
/** @typedef {string | (string | false)[]} Lines The commands that do the same as a dialog. */

/**
 * The state of the last change that was made without a dialog.
 * @type {{ problem?: string, isBusy: boolean }}
 */
export const progress = { isBusy: false };

/**
 * Returns the address of the list of a kind, or of the page of one holder.
 * @param {import('./iam.js').Kind} kind
 * @param {string} [name]
 */
export const address = (kind, name) => `#/access/${kind.toLowerCase()}s${name ? `/${encodeURIComponent(name)}` : ''}`;

/** @param {Holder} holder */
export const linkTo = ({ kind, name }) => html`<a class="strong" href=${address(kind, name)}>${name}</a>`;

/**
 * Opens a dialog for a change. Afterwards, the page is loaded again, also if the change has failed. With `isEdit`, the
 * fields show a stored setting, so nothing is sent unless the reader changes one of them.
 * @param {{ title: string, body: unknown, action: string, isDanger?: boolean, isEdit?: boolean,
 *   run: (fields: Fields, changed: Set<string>) => Promise<unknown>, command: Lines | ((fields: Fields) => Lines) }} dialog
 */
export const askToChange = dialog =>
  ask({
    ...dialog,
    run: async (/** @type {Fields} */ fields, /** @type {Set<string>} */ changed) => {
      if (dialog.isEdit && changed.size === 0) return;
      await dialog.run(fields, changed).finally(state.begin);
    },
  });

/**
 * Runs a later step of a change. If it fails, `undo` takes back the earlier steps. If that fails too, the error also
 * has the sentence `remains`, which says what is left.
 * @template T
 * @param {() => Promise<T>} step
 * @param {() => Promise<unknown>} undo
 * @param {string} remains
 */
export async function orUndo(step, undo, remains) {
  try {
    return await step();
  } catch (error) {
    await undo().catch(() => {
      throw new Error(`${/** @type {Error} */ (error).message} ${remains}`);
    });
    throw error;
  }
}

/** The longest time that a field for days accepts. It is the limit of object lock, 100 years. */
const MAX_DAYS = 36_500;

/** @param {string} text A number of days. Returns the time when they are over. Throws if the number is invalid. */
export function afterDays(text) {
  const days = whole(text);
  if (days > MAX_DAYS) throw new Error(`Enter at most ${count(MAX_DAYS, 'day')}.`);
  return new Date(Date.now() + days * 86400_000).toISOString();
}

/**
 * Makes a change without a dialog, and loads the page again.
 * @param {() => Promise<unknown>} work
 */
export const change = work => attempt(progress, () => work().then(state.begin));

/**
 * Returns a small button. Screen readers also say what it is about.
 * @param {string} text
 * @param {string} about
 * @param {() => unknown} run
 */
export const button = (text, about, run) => html`<button class=${lookOf(text)} aria-label=${`${text} ${about}`.trim()}
  ?disabled=${progress.isBusy} @click=${run}>${text}</button>`;

/**
 * Returns the button for the next page of a list, if there is one.
 * @param {import('./iam.js').Listing} listing
 */
export const showMore = ({ more }) =>
  more ? html`<p class="buttons">${button('Show more', '', () => attempt(progress, more))}</p>` : nothing;

/**
 * Returns a row of `section`.
 * @param {unknown} name
 * @param {unknown} note
 * @param {unknown[]} buttons
 */
export const row = (name, note, ...buttons) => html`<tr>
  <td>${name}</td><td class="soft">${note}</td><td class="actions">${buttons}</td>
</tr>`;

/**
 * Returns a table with a heading. `rows` is absent if the caller may not list them.
 * @param {{ title: string, buttons: unknown[], rows?: unknown[], empty: string, after?: unknown }} parts
 */
export function section({ title, buttons, rows, empty, after }) {
  if (!rows) return nothing;
  return html`<section aria-label=${title}>
    <header><h2>${title}</h2><p class="several">${buttons}</p></header>
    ${rows.length ? html`<table class="list names-first stacked"><tbody>${rows}</tbody></table>` : html`<p class="soft">${empty}</p>`}
    ${after}
  </section>`;
}

/**
 * Returns a field for several lines. It sets `defaultValue`, because `value` would undo the typing at each redraw.
 * @param {string} name
 * @param {string} label
 * @param {{ value?: string, example?: string, rows?: number }} more
 */
export const area = (name, label, { value = '', example = '', rows = 2 }) => html`<label class="field">
  <span>${label}</span>
  <textarea name=${name} rows=${rows} placeholder=${example} spellcheck="false" .defaultValue=${value}></textarea></label>`;

/**
 * Returns a required field with suggestions. Other values are allowed.
 * @param {string} name
 * @param {string} label
 * @param {string[]} suggestions
 */
export const suggesting = (name, label, suggestions) => html`<label class="field"><span>${label}</span>
  <input name=${name} list=${`${name}-list`} required autocomplete="off" spellcheck="false"></label>
  <datalist id=${`${name}-list`}>${suggestions.map(it => html`<option value=${it}></option>`)}</datalist>`;

/**
 * Returns the lines of a field that are not empty.
 * @param {string} text
 */
export const linesOf = text =>
  text
    .split('\n')
    .map(line => line.trim())
    .filter(Boolean);

/**
 * Returns the values of the form of an event, and keeps the browser from sending it.
 * @param {SubmitEvent} event
 */
export function submitted(event) {
  event.preventDefault();
  return /** @type {Fields} */ (Object.fromEntries(new FormData(/** @type {HTMLFormElement} */ (event.target))));
}
