// A dialog that says what will happen before it happens.
import { html, nothing, render } from './view.js';
import { visible } from './names.js';
import { attempt, state } from './state.js';
import { alert, copyable } from './widgets.js';

/** The open dialog: `title`, `body`, `action` with the text of its button, `command`, and `run`. */
let open;
/** The address at which it was opened, and the values that its fields had then. */
let opened;
/** Each dialog has its own, because the work of the previous one may still run. */
let progress = { problem: undefined, isBusy: false };

/**
 * Opens a dialog. If `run` succeeds, it is closed, unless `run` has opened the next one. Without `action`, there is
 * only a button to close it. `run` gets the values of the fields, and the names of those that the reader has changed.
 */
export function ask(dialog) {
  clear();
  open = dialog;
  progress = { problem: undefined, isBusy: false };
  state.draw();
  const element = document.querySelector('dialog');
  if (!element) return;
  opened = { hash: location.hash, fields: fieldsOf(element.querySelector('form')) };
  showCommand();
  if (!element.open) element.showModal();
  const first = element.querySelector('input, select, textarea');
  (first ?? element.querySelector('.buttons button:not(.danger)')).focus();
}

const fieldsOf = form => Object.fromEntries(new FormData(form));

const MOST_LINES = 5;

function showCommand() {
  const form = document.querySelector('dialog form');
  if (!open?.command || !form) return;
  const fields = fieldsOf(form);
  const lines = [typeof open.command === 'function' ? open.command(fields) : open.command].flat().filter(Boolean);
  const all = lines.join('\n');
  if (lines.length > MOST_LINES) lines.splice(MOST_LINES, Infinity, `# and ${lines.length - MOST_LINES} more, which the button also copies`);
  render(html`<p class="soft small">On the command line</p>${copyable(all, 'the command', lines.join('\n'))}`, form.querySelector('.same'));
}

/** Draws the open dialog again, after something other than its fields has changed what it shows. */
export function redraw() {
  state.draw();
  showCommand();
}

export function close() {
  document.querySelector('dialog')?.close();
}

/** Closes a dialog that belongs to another address than the current one. */
export function closeIfLeft() {
  if (opened?.hash !== location.hash) close();
}

async function run(event) {
  event.preventDefault();
  if (progress.isBusy) return;
  const before = open;
  const fields = fieldsOf(event.target);
  // A checkbox that is not checked has no value, so its name can be missing on either side.
  const names = Object.keys({ ...opened.fields, ...fields });
  const changed = new Set(names.filter(name => fields[name] !== opened.fields[name]));
  const isDone = await attempt(progress, async () => {
    await open.run(fields, changed);
    return true;
  });
  if (isDone && open === before) close();
}

function forget(event) {
  if (!event.target.open) clear();
}

function clear() {
  open?.closed?.();
  open = undefined;
  state.draw();
}

export const view = () => html`<dialog aria-labelledby="dialog" @close=${forget}>${open ? html`<form @submit=${run}
    @input=${showCommand} @change=${showCommand}>
  <h2 id="dialog">${visible(open.title)}</h2>
  ${typeof open.body === 'function' ? open.body() : open.body}
  ${alert(progress.problem)}
  <p class="buttons">
    ${open.action ? html`<button class=${open.isDanger ? 'main danger' : 'main'}
      aria-disabled=${progress.isBusy}>${open.action}</button>` : nothing}
    <button type="button" @click=${close}>${open.action ? 'Cancel' : 'Close'}</button></p>
  <div class="same"></div>
</form>` : nothing}</dialog>`;

export const field = (name, label, more = {}) => html`<label class="field"><span>${label}</span>
  <input name=${name} value=${more.value ?? ''} placeholder=${more.example ?? ''} ?required=${!more.isOptional}
    autocomplete="off" spellcheck="false"></label>`;
