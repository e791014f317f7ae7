// The page of `kvfs lab`: the words and the pictures of its stories, and its controls.
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { eventually } from './store.mjs';

const ADDRESS = '127.0.0.1:8010';

/** A place beyond the end of every story. */
const END = 1e9;

export async function lab({ browser, tab, step, isLong }) {
  const server = spawn(process.env.KVFS, ['lab', '--addr', ADDRESS], { stdio: ['ignore', 'pipe', 'inherit'] });
  await once(server.stdout, 'data');
  tab.url = `http://${ADDRESS}`;
  const stories = (await (await fetch(`${tab.url}/stories`)).json()).filter(it => !it.is_elsewhere).map(it => it.name);
  const pick = (selector, value) =>
    tab.run(
      (it, chosen) => {
        Object.assign(document.querySelector(it), { value: chosen }).dispatchEvent(new Event('change'));
      },
      selector,
      value,
    );

  for (const story of isLong ? stories : ['lost-shards-are-computed', 'content-says-where-stripes-end']) {
    await step(`${story} ends on the picture that its text describes`, async () => {
      await tab.load(`/?story=${story}&place=${END}`);
      if (process.env.PICTURES) await tab.picture(`${process.env.PICTURES}/${story}.png`);
      const killed = new Set();
      for (const { lines, off } of await tab.run(endsOfSteps)) {
        for (const line of lines) {
          const [, verb, machine] = /^(Kill|Start) (\w+)$/.exec(line) ?? [];
          if (verb === 'Kill') killed.add(machine);
          if (verb === 'Start') killed.delete(machine);
        }
        assert.deepEqual(off.sort(), [...killed].sort(), lines.join('\n'));
      }
      assert.deepEqual((await drawnAs(tab, '.name.dead')).sort(), [...killed].sort());
      assert(await tab.count('.stage .held'), 'the disks look empty');
      const damaged = /the (\d+) that the story has damaged/.exec(await tab.text('.lines'))?.[1] ?? 0;
      assert.equal(await tab.count('.stage .damaged'), Number(damaged));
      // Only a damaged file justifies a warning beside a chunk.
      if (!(await tab.count('.stage .damaged'))) assert.deepEqual(await drawnAs(tab, '.count.risk'), []);
    });
  }

  await step('a damaged file is named in words, and the last check admits it', async () => {
    await tab.load(`/?story=any-m-shards-may-be-lost&place=${END}`);
    assert.equal(await tab.count('.stage .damaged'), 1);
    assert.match(await tab.text('.lines'), /intact\? all but the 1 that the story has damaged/);
    await tab.press('Back', 'Back');
    assert.match(await tab.text('.lines'), /Damage chunk [0-9a-f]{4} on dn\d/);
  });

  await step('a fault hits the machine that the list shows', async () => {
    await tab.load('/?story=any-m-shards-may-be-lost');
    await pick('[aria-label=Machine]', 'dn6');
    await pick('.choose select', 'replication-survives-a-dead-node');
    await tab.shows('h1', /Quorum replication/);
    const shown = await tab.run('document.querySelector("[aria-label=Machine]").value');
    await tab.press('Do it now');
    await tab.shows('.added', new RegExp(`kill ${shown} `));
  });

  await step('the button that copies a link returns to its label', async () => {
    await tab.load('/?story=replication-survives-a-dead-node');
    await browser.send('Browser.grantPermissions', { permissions: ['clipboardSanitizedWrite'] });
    await tab.run(() => {
      const button = document.querySelector('.bar .end');
      const changes = { subtree: true, childList: true, characterData: true };
      window.labels = [];
      new MutationObserver(() => window.labels.push(button.textContent)).observe(button, changes);
    });
    await tab.press('Copy link to this moment');
    await eventually(async () =>
      assert.deepEqual(await tab.run('window.labels'), ['Link copied', 'Copy link to this moment']),
    );
  });

  await step('the page says in view that a story is loading, or that the lab has stopped', async () => {
    await tab.look(390);
    server.kill('SIGSTOP');
    await pick('.choose select', 'any-m-shards-may-be-lost');
    await tab.shows('.progress', /is loading/);
    const { top, bottom } = await tab.run('document.querySelector(".progress").getBoundingClientRect().toJSON()');
    assert(top >= 0 && bottom <= 860, 'the sign is out of view');

    server.kill('SIGKILL');
    await tab.shows('.progress', /^The lab does not respond.*Try again$/);
    assert.deepEqual(await tab.violations(), []);
  });
}

const drawnAs = (tab, selector) =>
  tab.run(it => [...document.querySelectorAll(`.stage ${it}`)].map(one => one.textContent), selector);

/** Runs in the page. Returns the lines of each step in words, and the machines that are off at its end. */
async function endsOfSteps() {
  const { prepare, stateAt } = await import('/recording.js');
  const { commandInWords } = await import('/words.js');
  const recording = prepare(await (await fetch(`recording${location.search}`)).json());
  const inWords = ({ text }) => {
    const words = commandInWords(text);
    if (!words || words.includes('$')) throw new Error(`“${text}” is shown as script`);
    return words;
  };
  return recording.steps.map(({ lines, end }) => ({
    lines: lines.filter(line => !/^(let|allow-errors) /.test(line.text)).map(inWords),
    off: [...stateAt(recording, end).up.values()].filter(it => !it.up).map(it => it.who),
  }));
}
