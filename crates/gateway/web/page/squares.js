// Rows of squares: the state of several copies.
import { html } from './view.js';
import { square } from './glyphs.js';

/** Returns a square for each sign. */
export const squares = (signs, length) => html`<svg class="squares" width=${signs.length * (length + 3) - 3}
  height=${length} aria-hidden="true">${signs.map((sign, nth) => square(sign, nth * (length + 3), 0, length))}</svg>`;

/** Returns three squares, of which some are filled. */
export const level = (filled, length) =>
  squares([0, 1, 2].map(nth => (filled === undefined ? 'none' : nth < filled ? 'held' : 'missing')), length);
