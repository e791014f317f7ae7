// Draws the whole story as a space-time diagram, the drawing of textbooks: time runs to the right, each process has a
// line, and each message leads from one line to another. The diagram is also the slider of the player.
import { svg } from './view.js';

export function diagram(recording, width) {
  const { coordinators, events, gateways, length, nodes, steps } = recording;
  const lanes = ['client', ...gateways, ...coordinators, ...nodes];
  const narrow = width < 640;
  const lane = narrow ? 12 : 17;
  const [top, left, right] = [26, narrow ? 0 : 66, 10];
  const height = top + lanes.length * lane + 4;
  const scale = (width - left - right) / (length || 1);
  const x = place => left + place * scale;
  const y = name => top + lanes.indexOf(name) * lane + lane / 2;
  const round = number => number.toFixed(1);

  // One path for all messages of a kind: thousands of elements would be slow.
  const messages = wanted => events
    .filter(event => event.kind === 'send' && wanted(event))
    .map(({ from, to, x: begin, end }) => `M${round(x(begin))} ${round(y(from))}L${round(x(end))} ${round(y(to))}`)
    .join('');

  return {
    x, left, right, height,
    labels: labels(steps, x),
    picture: svg`<svg width=${width} height=${height} aria-hidden="true">
      ${lanes.map(name => svg`<text class="fine" x="0" y=${y(name) + 4}>${narrow ? '' : name}</text>
        <path class="lane" d=${`M${left} ${y(name)}H${width - right}`}/>`)}
      <path class="off" d=${offTimes(recording).map(([name, from, to]) => `M${round(x(from))} ${y(name)}H${round(x(to))}`).join('')}/>
      <path class="sent" d=${messages(event => event.what !== 'data' && !event.lost)}/>
      <path class="sent data" d=${messages(event => event.what === 'data' && !event.lost)}/>
      <path class="sent none" d=${messages(event => event.lost)}/>
      <path class="sync" d=${writes(events).map(([name, from, to]) => `M${round(x(from))} ${y(name)}H${round(Math.max(x(to), x(from) + 1))}`).join('')}/>
      <path class="lost" d=${events.filter(event => event.kind === 'process' && !event.up).map(event => `M${x(event.x) - 4} ${y(event.who) - 4}l8 8m0-8l-8 8`).join('')}/>
      <path class="mark" d=${steps.map(step => `M${round(x(step.x))} 18V${height}`).join('')}/>
    </svg>`,
  };
}

/** Returns places for the numbers of the steps, which must not cover each other. */
function labels(steps, x) {
  const labels = [];
  for (const step of steps) labels.push(Math.max(x(step.x), (labels.at(-1) ?? -99) + 25));
  return labels;
}

/** Returns when each process was off. */
function offTimes({ events, length }) {
  const [times, since] = [[], new Map()];
  for (const { kind, who, up, x } of events) {
    if (kind !== 'process') continue;
    if (!up) since.set(who, x);
    else if (since.has(who)) {
      times.push([who, since.get(who), x]);
      since.delete(who);
    }
  }
  return [...times, ...[...since].map(([who, x]) => [who, x, length])];
}

/** Returns when each node was writing. */
function writes(events) {
  const [times, since] = [[], new Map()];
  for (const { kind, node, chunk, state, x } of events) {
    if (kind !== 'copy') continue;
    const copy = `${chunk} ${node}`;
    if (state === 'writing') since.set(copy, x);
    else if (since.has(copy)) {
      times.push([node, since.get(copy), x]);
      since.delete(copy);
    }
  }
  return times;
}
