// The page of a bucket: a folder, uploads into it, and the details of the chosen object.
import { html, nothing } from './view.js';
import * as access from './access.js';
import * as deleted from './deleted.js';
import * as details from './details.js';
import { address, folder, list, nameOf, reload } from './folder.js';
import * as lifecycle from './lifecycle.js';
import * as redundancy from './redundancy.js';
import { attempt, state } from './state.js';
import { moment, size } from './text.js';
import { upload, uploads } from './uploads.js';

/** The folder whose entries were loaded. */
let loaded;
let isOver = false;

/** Loads a folder, whose name ends with a slash, or an object and its folder. */
export async function load(bucket, key) {
  const prefix = key.slice(0, key.lastIndexOf('/') + 1);
  const place = `${bucket}/${prefix}`;
  if (folder.bucket !== bucket) folder.hasDeleted = false;
  if (loaded !== place) folder.notice = undefined;
  // The list does not change when an object in it is chosen.
  if (key === prefix || loaded !== place) {
    loaded = undefined;
    Object.assign(folder, { bucket, prefix, find: '', problem: undefined });
    await Promise.all([list(), access.load(), lifecycle.load(), redundancy.load(), deleted.load()]);
    loaded = place;
  }
  folder.chosen = undefined;
  if (key !== prefix) await details.choose(key);
}

function add(files) {
  const place = loaded;
  upload(folder.bucket, folder.prefix, [...files], () => {
    if (loaded === place) reload();
  });
}

const hover = isInside => event => {
  event.preventDefault();
  if (isOver === isInside) return;
  isOver = isInside;
  state.draw();
};

function drop(event) {
  hover(false)(event);
  add(event.dataTransfer.files);
}

function search(event) {
  folder.find = event.target.value;
  reload();
}

function showDeleted(event) {
  folder.hasDeleted = event.target.checked;
  reload();
}

const folderRow = key => html`<tr>
  <td><a class="folder" href=${address(key)}>${nameOf(key)}</a></td><td></td><td class="wide"></td>
</tr>`;

function objectRow(object) {
  const isChosen = object.key === folder.chosen?.key;
  return html`<tr class=${isChosen ? 'chosen' : ''}>
    <td><a href=${address(object.key)} aria-current=${isChosen ? 'true' : nothing}>${nameOf(object.key)}</a></td>
    <td class="number">${object.isDeleted ? html`<span class="soft">deleted</span>` : size(object.size)}</td>
    <td class="soft wide">${moment(object.changed)}</td>
  </tr>`;
}

function hint(isEmpty) {
  if (isOver) return 'Drop the files to upload them here.';
  if (isEmpty && folder.find) return 'Nothing here begins like this.';
  return `${isEmpty ? 'This folder is empty. ' : ''}Drop files here to upload them.`;
}

function entries() {
  const { folders, objects, next } = folder;
  const isEmpty = folders.length + objects.length === 0;
  const table = () => html`<table class="objects">
    <thead><tr><th>Name</th><th class="number">Size</th><th class="wide">Changed</th></tr></thead>
    <tbody>${folders.map(folderRow)}</tbody>
    <tbody>${objects.map(objectRow)}</tbody>
  </table>`;
  return html`${isEmpty ? nothing : table()}
    ${next ? html`<p><button @click=${() => attempt(folder, () => list(next))}>Show more</button></p>` : nothing}
    <p class="drop soft small">${hint(isEmpty)}</p>`;
}

const deletedToo = () => html`<label class="check small">
  <input type="checkbox" .checked=${folder.hasDeleted} @change=${showDeleted}> Show deleted files</label>`;

const tools = () => html`<div class="tools">
    <input type="search" aria-label="Names that begin with" placeholder="Names that begin with…"
      .value=${folder.find} @input=${search}>
    <label class="upload-button">Upload
      <input type="file" multiple class="hidden" @change=${event => add(event.target.files)}></label>
  </div>
  ${folder.keepsVersions ? deletedToo() : nothing}`;

const undo = run => html`<button class="link" @click=${run}>Undo</button>`;

export function view() {
  const { bucket, prefix, notice, problem, chosen } = folder;
  const parts = [bucket, ...prefix.split('/').slice(0, -1)];
  const above = nth => address(parts.slice(1, nth + 1).map(part => `${part}/`).join(''));
  return html`<nav class="path" aria-label="Path"><a href="#/buckets">Buckets</a>
      ${parts.slice(0, -1).map((part, nth) => html`<a href=${above(nth)}>${part}</a>`)}
      <h1>${parts.at(-1)}</h1></nav>
    ${problem ? html`<p class="risk notice" role="alert">${problem}</p>` : nothing}
    ${notice ? html`<p class="notice" role="status">${notice.text}
      ${notice.undo ? undo(notice.undo) : nothing}</p>` : nothing}
    <div class=${chosen ? 'browser has-chosen' : 'browser'}>
      <section class=${isOver ? 'over' : ''} aria-label="Objects"
          @dragover=${hover(true)} @dragleave=${hover(false)} @drop=${drop}>
        ${tools()}${uploads()}${entries()}${deleted.view()}
      </section>
      <aside>${chosen ? details.view() : [access.view(), lifecycle.view(), redundancy.view()]}</aside>
    </div>`;
}
