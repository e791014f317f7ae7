// Runs one scenario of the console: `node main.mjs SCENARIO short|long`, in a network namespace of its own.
//
// KVFS names the binary, and AXE the script of axe-core. With PICTURES, `console` and `crowded` save each view in that directory.
// DEADLINE shortens the wait before a check fails, in seconds. With KEEP_GOING, the steps after a failed one still run.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { networkInterfaces, tmpdir } from 'node:os';
import { access } from './access.mjs';
import { Browser } from './browser.mjs';
import { disks } from './disks.mjs';
import { fileManager } from './file-manager.mjs';
import { figures } from './figures.mjs';
import { files } from './files.mjs';
import { lab } from './lab.mjs';
import { large } from './large.mjs';
import { crowded, looks } from './looks.mjs';
import { nginx } from './nginx.mjs';
import { search } from './search.mjs';
import { servers, verdicts } from './servers.mjs';
import { settings } from './settings.mjs';
import { HOST, Store } from './store.mjs';
import { tasks } from './tasks.mjs';
import { undo } from './undo.mjs';

const SCENARIOS = {
  tasks: it => tasks(it, 1),
  'tasks-three': it => tasks(it, 3),
  files,
  'file-manager': fileManager,
  undo,
  search,
  access,
  servers,
  disks,
  settings,
  console: looks,
  crowded,
  verdicts,
  figures,
  lab,
  large,
  nginx,
};
const [name, form] = process.argv.slice(2);
assert(SCENARIOS[name], `expected one of ${Object.keys(SCENARIOS)}`);

assert.deepEqual(Object.keys(networkInterfaces()), [], 'expected an empty network namespace');
execFileSync('ip', ['link', 'set', 'lo', 'up']);
execFileSync('ip', ['address', 'add', HOST, 'dev', 'lo']);

const home = mkdtempSync(`${tmpdir()}/kvfs-console-`);
process.chdir(home);
const browser = new Browser(home);
const store = new Store(home);
const tab = await browser.tab(store.url);

let hasFailed = false;

async function step(what, work) {
  const begun = Date.now();
  try {
    await work();
    assert.deepEqual(browser.errors, [], 'the page has errors');
  } catch (error) {
    console.error(`failed: ${what}`);
    if (!process.env.KEEP_GOING) throw error;
    console.error(error);
    hasFailed = true;
    browser.errors.length = 0;
    return;
  }
  console.log(`   ${what}: works (${Date.now() - begun} ms)`);
}

try {
  await SCENARIOS[name]({ browser, tab, store, step, isLong: form === 'long' });
} catch (error) {
  console.error(
    error,
    browser.errors,
    `\nThe page says: ${(await tab.text('body')).slice(0, 2000)}\nThe logs are in ${home}`,
  );
  store.printThreads();
  process.exit(1);
}
await Promise.all([browser.close(), store.stop()]);
rmSync(home, { recursive: true, force: true, maxRetries: 5 });
process.exit(hasFailed ? 1 : 0);
