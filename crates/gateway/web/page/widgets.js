// Small parts that many pages use.
import { html, nothing } from './view.js';
import { visible } from './names.js';
import { clockTime, day, sentence } from './text.js';

/** @param {string} text A key, or another name that a user has chosen. */
export const named = text => html`<bdi>${visible(text)}</bdi>`;

/** @param {string} text A message of the store. Its commands are between backticks. */
export const prose = text =>
  visible(text)
    .split('`')
    .map((part, nth) => (nth % 2 ? html`<code>${part}</code>` : part));

/** @param {string} [problem] */
export const alert = problem => (problem ? html`<p class="risk notice" role="alert">${prose(problem)}</p>` : nothing);

/** @param {string | number} time Returns it as `today, 13:51:07`. */
export const exactly = time => `${day(time)}, ${clockTime(time)}`;

/** @param {number} time Returns it in the local zone, for a field. */
export const onClock = time => new Date(time - new Date(time).getTimezoneOffset() * 60_000).toISOString().slice(0, 19);

/** @param {string} text Lines for a terminal, or a link. */
export const copyable = (
  text,
  what = 'the command',
  shown = text,
) => html`<div class="copyable"><pre class="command">${shown}</pre>
  <button type="button" class="quiet" aria-label=${`Copy ${what}`} @click=${(/** @type {Event} */ event) => copy(event, text)}>Copy</button></div>`;

/** @param {Admin.Step | null | undefined} next */
export function step(next) {
  if (!next) return nothing;
  const [introduction, ...parts] = next.parts ?? [];
  if (parts.length > 1) {
    return html`<p>${prose(sentence(introduction))}</p><ol class="steps">${parts.map(part => html`<li>${prose(sentence(part))}</li>`)}</ol>`;
  }
  const ending = ` \`${next.command}\``;
  // A command that gives up data stays inside its sentence, so that nobody copies it unread.
  if (!next.command || next.gives_up_data || !next.text.endsWith(ending))
    return html`<p>${prose(sentence(next.text))}</p>`;
  const text = sentence(next.text.slice(0, -ending.length)).replace(/:?\.$/, ':');
  return html`<p>${prose(text)}</p>${copyable(visible(next.command))}`;
}

/** @type {(name: string, label: unknown, isChecked?: boolean) => unknown} */
export const checkbox = (name, label, isChecked) => html`<label class="check">
  <input type="checkbox" name=${name} ?checked=${isChecked}> ${label}</label>`;

/** @type {(name: string, label: string, options: Record<string, string>, chosen?: string) => unknown} */
export const select = (name, label, options, chosen) => html`<label class="field"><span>${label}</span>
  <select name=${name}>${Object.entries(options).map(
    ([value, text]) => html`<option value=${value} ?selected=${value === chosen}>${text}</option>`,
  )}</select></label>`;

/** @param {string} text Returns the classes of a small button. One that takes something away has a warning colour. */
export const lookOf = text => (/^(Remove|Delete|Detach|End)\b/.test(text) ? 'quiet risk' : 'quiet');

/** @type {(text: string, run: () => unknown, label?: string) => unknown} */
export const quiet = (text, run, label) =>
  html`<button type="button" class=${lookOf(text)} aria-label=${label ?? nothing} @click=${() => run()}>${text}</button>`;

/** @type {(isShown: unknown, part: () => unknown) => unknown} */
export const when = (isShown, part) => (isShown ? part() : nothing);

/** @type {(title: string, content: unknown, buttons?: unknown) => unknown} Returns one row of a page of settings. */
export const setting = (title, content, buttons) => html`<section class="setting" aria-label=${title}>
  <h2>${title}</h2><div>${content}</div><p class="several">${buttons}</p></section>`;

/** @type {(rows: [string, unknown][]) => unknown} Rows without a value are left out. */
export const facts = rows =>
  html`<dl class="facts">${rows
    .filter(([, value]) => value)
    .map(([name, value]) => html`<div><dt>${named(name)}</dt><dd>${value}</dd></div>`)}</dl>`;

/** @param {Event} event */
export const inputOf = event => /** @type {HTMLInputElement} */ (event.target);

/** @param {string} selector */
export const focus = selector => /** @type {HTMLElement | null} */ (document.querySelector(selector))?.focus();

/**
 * Returns the number in a field. Throws unless it is a whole number above 0.
 * @param {string} text
 */
export function whole(text) {
  if (!/^[1-9]\d{0,14}$/.test(text.trim())) throw new Error(`“${text}” is not a whole number above 0.`);
  return Number(text);
}

/** @type {(event: Event, text: string) => void} */
function copy(event, text) {
  const button = inputOf(event);
  // `navigator.clipboard` does not exist without TLS.
  getSelection()?.selectAllChildren(/** @type {Element} */ (button.previousElementSibling));
  /** @param {ClipboardEvent} copying The page may show only the first lines. */
  const fill = copying => {
    copying.clipboardData?.setData('text/plain', text);
    copying.preventDefault();
  };
  document.addEventListener('copy', fill);
  const isCopied = document.execCommand('copy');
  document.removeEventListener('copy', fill);
  if (!isCopied) return;
  button.textContent = 'Copied';
  setTimeout(() => {
    button.textContent = 'Copy';
  }, 2000);
}
