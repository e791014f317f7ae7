// Headless Chromium, controlled through its DevTools pipe. A `Tab` reaches each control with the keyboard.
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import { resolve } from 'node:path';
import { eventually } from './store.mjs';

// The user in the namespace is root, for whom Chromium has no sandbox.
const ARGUMENTS = [
  '--headless=new',
  '--remote-debugging-pipe',
  '--no-sandbox',
  '--hide-scrollbars',
  '--disable-gpu',
  '--disable-background-networking',
  '--disable-component-update',
  '--disable-sync',
  '--no-proxy-server',
  '--no-first-run',
  '--disable-smooth-scrolling',
  '--disable-dev-shm-usage',
];

const KEYS = {
  Backspace: 8,
  Tab: 9,
  Enter: 13,
  Escape: 27,
  ' ': 32,
  End: 35,
  Home: 36,
  ArrowLeft: 37,
  ArrowUp: 38,
  ArrowRight: 39,
  ArrowDown: 40,
  a: 65,
};
const CONTROL = 2;
const SHIFT = 8;

export class Browser {
  /** Exceptions of pages, and violations of their policy. */
  errors = [];
  #waiting = new Map();
  #sent = 0;

  constructor(home) {
    this.home = home;
    this.child = spawn('chromium', [...ARGUMENTS, `--user-data-dir=${home}/profile`, 'about:blank'], {
      stdio: ['ignore', 'ignore', 'ignore', 'pipe', 'pipe'],
      env: { ...process.env, HOME: home, TMPDIR: home },
    });
    this.child.on('exit', () => assert(this.isClosing, 'Chromium has ended'));
    let rest = '';
    this.child.stdio[4].setEncoding('utf8').on('data', text => {
      const messages = (rest + text).split('\0');
      rest = messages.pop();
      for (const message of messages) this.receive(JSON.parse(message));
    });
  }

  receive({ id, result, error, method, params }) {
    this.#waiting.get(id)?.(result, error);
    this.#waiting.delete(id);
    if (method === 'Page.fileChooserOpened') this.chooser = params.backendNodeId;
    if (method === 'Runtime.exceptionThrown') this.errors.push(params.exceptionDetails.exception?.description);
    if (method === 'Log.entryAdded' && /Content.Security.Policy/.test(params.entry.text))
      this.errors.push(params.entry.text);
  }

  send(method, params, sessionId) {
    this.#sent += 1;
    this.child.stdio[3].write(`${JSON.stringify({ id: this.#sent, method, params, sessionId })}\0`);
    return new Promise((done, failed) =>
      this.#waiting.set(this.#sent, (result, error) =>
        error ? failed(new Error(`${method}: ${error.message}`)) : done(result),
      ),
    );
  }

  async tab(url) {
    await this.send('Browser.setDownloadBehavior', { behavior: 'allow', downloadPath: `${this.home}/downloads` });
    const { targetId } = await this.send('Target.createTarget', { url: 'about:blank' });
    const { sessionId } = await this.send('Target.attachToTarget', { targetId, flatten: true });
    const tab = new Tab(this, sessionId, url);
    for (const domain of ['Page', 'Runtime', 'Log']) await tab.send(`${domain}.enable`);
    await tab.send('Emulation.setFocusEmulationEnabled', { enabled: true });
    await tab.send('Page.setInterceptFileChooserDialog', { enabled: true });
    await tab.look(1280);
    return tab;
  }

  close() {
    this.isClosing = true;
    this.send('Browser.close');
    return once(this.child, 'exit');
  }
}

class Tab {
  constructor(browser, session, url) {
    Object.assign(this, { browser, session, url });
  }

  send(method, params) {
    return this.browser.send(method, params, this.session);
  }

  /** Runs a script in the page, or a function with these arguments. */
  async run(work, ...values) {
    const expression = typeof work === 'string' ? work : `(${work})(...${JSON.stringify(values)})`;
    const { result, exceptionDetails } = await this.send('Runtime.evaluate', {
      expression,
      awaitPromise: true,
      returnByValue: true,
    });
    if (exceptionDetails) throw new Error(exceptionDetails.exception?.description);
    return result.value;
  }

  async look(width, scheme = 'light', height = 860) {
    await this.send('Emulation.setDeviceMetricsOverride', { width, height, deviceScaleFactor: 1, mobile: false });
    await this.send('Emulation.setEmulatedMedia', { features: [{ name: 'prefers-color-scheme', value: scheme }] });
  }

  ready() {
    return eventually(async () =>
      assert(await this.run('document.documentElement.dataset.ready'), 'the page is not ready'),
    );
  }

  async load(path = '/ui/') {
    await this.run('delete document.documentElement.dataset.ready');
    await this.send('Page.navigate', { url: this.url + path });
    await this.ready();
  }

  /** Opens an address of the console with new data. */
  async open(hash) {
    await this.run(async to => {
      history.pushState(null, '', `#${to}`);
      await (await import('/ui/state.js')).state.begin();
    }, hash);
    await this.ready();
  }

  async signIn(key) {
    if (await this.count('.bar')) await this.press('Sign out');
    else await this.load();
    await this.fill(key);
    await this.key('Enter');
    await this.shows('.who', /./);
    await this.ready();
  }

  text(selector) {
    return this.run(
      // biome-ignore lint/performance/useDomNodeTextContent: the tests need the text that a person sees.
      it => [...document.querySelectorAll(it)].map(one => one.innerText.replace(/\s+/g, ' ').trim()).join('\n'),
      selector,
    );
  }

  count(selector) {
    return this.run(it => document.querySelectorAll(it).length, selector);
  }

  /** Waits until the text of these elements matches, and returns it. */
  shows(selector, pattern) {
    return eventually(async () => {
      const text = await this.text(selector);
      assert.match(text, pattern);
      return text;
    });
  }

  lacks(selector) {
    return eventually(async () => assert.equal(await this.count(selector), 0, `${selector} is still there`));
  }

  async key(key, modifiers = 0) {
    const event = { key, modifiers, windowsVirtualKeyCode: KEYS[key] };
    await Promise.all([
      this.send('Input.dispatchKeyEvent', { type: 'keyDown', text: { Enter: '\r', ' ': ' ' }[key], ...event }),
      this.send('Input.dispatchKeyEvent', { type: 'keyUp', ...event }),
    ]);
  }

  /** Moves the focus to a control with Tab and the arrow keys, and returns its state. */
  async reach(name) {
    for (let presses = 0; presses < 300; presses += 1) {
      const way = await eventually(() => this.run(wayTo, name));
      if (!way.key) return way;
      await this.key(way.key, way.isBack ? SHIFT : 0);
    }
    throw new Error(`the keyboard does not reach ${name}`);
  }

  async press(...names) {
    for (const name of names) await this.key((await this.reach(name)).type === 'checkbox' ? ' ' : 'Enter');
  }

  /** Clicks controls with the mouse, once each. */
  async click(...names) {
    for (const name of names) {
      await this.reach(name);
      const { x, y, width, height } = await this.run('document.activeElement.getBoundingClientRect().toJSON()');
      const at = { x: x + width / 2, y: y + height / 2, button: 'left', clickCount: 1 };
      for (const type of ['mousePressed', 'mouseReleased'])
        await this.send('Input.dispatchMouseEvent', { type, ...at });
      await this.ready();
    }
  }

  async fill(fields) {
    for (const [name, value] of Object.entries(fields)) {
      const { type, options, checked } = await this.reach(name);
      if (type === 'checkbox') {
        if (checked !== value) await this.key(' ');
      } else if (type === 'select-one') {
        assert(options.includes(value), `${name} has no option ${value}`);
        for (const key of ['Home', ...Array(options.indexOf(value)).fill('ArrowDown')]) await this.key(key);
      } else {
        await this.key('a', CONTROL);
        await (value ? this.send('Input.insertText', { text: value }) : this.key('Backspace'));
      }
    }
  }

  /** Opens a dialog with these controls, fills it in and confirms it. Notes the command that it has shown. */
  async dialog(controls, fields = {}, { refusal, result } = {}) {
    await this.press(...[controls].flat());
    const action = await this.shows('dialog[open] .main', /./);
    await this.fill(fields);
    this.command = await this.run('document.querySelector("dialog .same pre").textContent');
    await this.press(action);
    const text =
      (refusal || result) && (await this.shows(refusal ? 'dialog [role=alert]' : 'dialog', refusal ?? result));
    if (text) await this.key('Escape');
    await this.lacks('dialog form');
    return text;
  }

  async choose(name, ...paths) {
    this.browser.chooser = undefined;
    await this.press(name);
    await eventually(() => assert(this.browser.chooser, 'no file chooser has opened'));
    await this.send('DOM.setFileInputFiles', {
      backendNodeId: this.browser.chooser,
      files: paths.map(it => resolve(it)),
    });
  }

  /** Waits until the newest task has ended with this text. */
  ended(pattern) {
    return this.shows('.job:first-child.ended', pattern);
  }

  /** Returns what axe-core finds, and whether the page is too wide. */
  async violations() {
    if (!(await this.run('!!window.axe'))) await this.run(`${readFileSync(process.env.AXE, 'utf8')};0`);
    return this.run(async () => {
      const { violations } = await window.axe.run({ resultTypes: ['violations'], preload: false });
      const wide = [document.documentElement, ...document.querySelectorAll('dialog[open], .details')].filter(
        it => it.scrollWidth > it.clientWidth,
      );
      return [
        ...violations.map(it => `${it.id}: ${it.nodes[0].html.slice(0, 200)}`),
        ...wide.map(it => `${it.tagName} is too wide`),
      ];
    });
  }

  /** Fails if the open view has violations, narrow or wide. With PICTURES, saves it in that directory. */
  async inspect(name) {
    for (const width of [390, 1280]) {
      await this.look(width);
      if (process.env.PICTURES) await this.picture(`${process.env.PICTURES}/${name}-${width}.png`);
      assert.deepEqual(await this.violations(), [], `${name}, ${width}`);
    }
  }

  async picture(path) {
    writeFileSync(path, (await this.send('Page.captureScreenshot')).data, 'base64');
  }
}

/** Runs in the page. Returns the next key towards the control with this label, text or name. */
function wayTo(name) {
  const scope = document.querySelector('dialog[open]') ?? document;
  const all = [...scope.querySelectorAll('a, button, input, select, textarea, summary, [role=slider]')];
  const target = all.find(
    it =>
      !it.disabled &&
      it.checkVisibility() &&
      [it.name, it.ariaLabel ?? (it.querySelector('strong') ?? it).textContent.replace(/\s+/g, ' ').trim()].includes(
        name,
      ),
  );
  if (!target) throw new Error(`there is no control “${name}”`);
  const active = document.activeElement;
  if (active === target)
    return { type: target.type, checked: target.checked, options: [...(target.options ?? [])].map(it => it.value) };

  const isBack = Boolean(active.compareDocumentPosition(target) & Node.DOCUMENT_POSITION_PRECEDING);
  const isOtherRow = target.closest('.scroller tbody')?.contains(active) && !target.closest('tr').contains(active);
  return isOtherRow ? { key: isBack ? 'ArrowUp' : 'ArrowDown' } : { key: 'Tab', isBack };
}
