// The signs for the state of a copy. Each has a shape of its own, so nothing depends on colour.
import { svg } from './view.js';

export const legend = [
  ['held', 'on disk'], ['writing', 'being written'], ['damaged', 'damaged'], ['away', 'on a disk that is offline'],
  ['missing', 'confirmed, but not on disk'], ['left', 'left over from a failed write'],
];

/** Returns the sign for `state` with its top left corner at x, y. */
export function square(state, x, y, size) {
  const [left, top, side] = [x + 0.75, y + 0.75, size - 1.5];
  switch (state) {
    case 'held':
      return svg`<rect class="held" x=${left} y=${top} width=${side} height=${side}/>`;
    case 'writing':
      return svg`<rect class="writing" x=${left} y=${top} width=${side} height=${side}/>
        <rect class="held" x=${left} y=${y + size / 2} width=${side} height=${side / 2}/>`;
    case 'damaged':
      return svg`<path class="damaged" d=${`M${left} ${top}h${side}v${side}h${-side}zl${side} ${side}m0 ${-side}l${-side} ${side}`}/>`;
    case 'missing':
      return svg`<rect class="missing" x=${left} y=${top} width=${side} height=${side}/>`;
    case 'left':
      return svg`<rect class="away" x=${left} y=${top} width=${side} height=${side}/>
        <circle class="rest" cx=${x + size / 2} cy=${y + size / 2} r=${size / 6}/>`;
    case 'away':
      return svg`<path class="away" d=${`M${left} ${top}h${side}v${side}h${-side}zm0 ${side}l${side} ${-side}`}/>`;
    default:
      return svg`<circle class="none" cx=${x + size / 2} cy=${y + size / 2} r="1.4"/>`;
  }
}
