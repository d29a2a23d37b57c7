// Shows plans in a dialog. Without it, they are pages of their own.
(() => {
  const dialog = document.createElement('dialog');
  dialog.id = 'plan-dialog';
  document.body.append(dialog);
  let newest = 0, opener, typing;

  // The swarm has accepted the change. Whether it succeeds is for the page to show.
  const confirmApplied = () => {
    if (!sessionStorage.applied) return;
    const toast = Object.assign(document.createElement('p'), { className: 'toast', role: 'status', textContent: 'Accepted: ' + sessionStorage.applied });
    sessionStorage.removeItem('applied');
    document.querySelector('main').append(toast);
    setTimeout(() => toast.remove(), 5000);
  };
  confirmApplied();

  // Typed text is discarded only with the user's consent. A result (#plan-text) means that it has been used.
  const changed = (field) => field.value !== field.defaultValue;
  const unsaved = () => dialog.open && !document.getElementById('plan-text') &&
    [...dialog.querySelectorAll('textarea, input[type=text], input[type=number]')].some(changed);
  const dismiss = (e) => {
    e.preventDefault();
    if (!unsaved() || confirm('Discard what you have typed?')) dialog.close();
  };
  // Browsers let a page prevent only the first cancel event, so the key is handled before it causes one.
  document.addEventListener('keydown', (e) => { if (e.key === 'Escape' && dialog.open && !e.isComposing) dismiss(e); });
  dialog.addEventListener('cancel', (e) => { if (e.target === dialog) dismiss(e); }); // file inputs fire it too
  addEventListener('beforeunload', (e) => { if (unsaved()) e.preventDefault(); });

  const disableApply = () => dialog.querySelectorAll('[formaction=apply]').forEach((b) => { b.disabled = true; });
  const send = async (form, to, put, button) => {
    const mine = ++newest;
    disableApply();
    if (to === 'apply') button.textContent = 'Applying…';
    let next, answer, refusal;
    try {
      const body = new FormData(form);
      if (button?.name) body.set(button.name, button.value);
      if (body.has('files')) {
        body.delete('files');
        for (const [path, file] of await named(body.get('file'))) body.append('files', file, path);
      }
      const ask = () => fetch(to, { method: 'POST', body });
      // Browsers abort requests when the network changes. Planning is safe to retry.
      answer = await ask().catch((e) => (to === 'plan' ? new Promise((r) => setTimeout(r, 500)).then(ask) : Promise.reject(e)));
      if (answer.headers.get('Content-Type')?.includes('json')) refusal = (await answer.json()).message;
      else if (answer.status === 403 && answer.headers.get('Content-Type')?.includes('text/plain')) refusal = await answer.text();
      else next = new DOMParser().parseFromString(await answer.text(), 'text/html').getElementById('plan');
    } catch {
      next = null;
    }
    if (mine !== newest) return;
    if (answer?.redirected) {
      sessionStorage.applied = document.getElementById('plan-title').textContent;
      dialog.close();
      if (answer.url !== location.href.split('#')[0]) location.assign(answer.url);
      else confirmApplied();
    } else if (next) {
      put(next);
    } else {
      const p = document.createElement('p');
      Object.assign(p, { role: 'alert', className: 'message down' });
      p.textContent = refusal ?? (to === 'apply' ? 'The manager did not respond. It may have accepted the change: close this, and check the page.' : 'No manager responded.');
      const footer = Object.assign(document.createElement('div'), { className: 'footer' });
      footer.append(Object.assign(document.createElement('button'), { id: 'plan-cancel', type: 'button', textContent: 'Close' }));
      (dialog.open && document.getElementById('plan-steps') || dialog).replaceChildren(p, footer);
      if (!dialog.open) dialog.showModal();
    }
  };
  const show = (next) => {
    dialog.replaceChildren(next);
    dialog.setAttribute('aria-labelledby', 'plan-title');
    if (!dialog.open) dialog.showModal();
  };
  const steps = (next) => {
    const focused = document.activeElement?.id;
    ['plan-title', 'plan-notes', 'plan-steps'].forEach((id) => document.getElementById(id).replaceWith(next.querySelector('#' + id)));
    if (['plan-consent', 'plan-accept', 'plan-skipbackup', 'plan-storeenv'].includes(focused)) document.getElementById(focused)?.focus();
  };
  // A button has changed the fields, and they still count as typed.
  const refill = (next) => {
    if (!next.querySelector('textarea')) { // it has only an error
      steps(next);
      return;
    }
    const wasUnsaved = unsaved();
    show(next);
    const field = dialog.querySelector('textarea');
    if (wasUnsaved && field) Object.assign(field, { value: field.value, defaultValue: '' });
    field?.focus();
  };

  document.addEventListener('submit', (e) => {
    const form = e.target;
    if (form.matches('#signout:not([data-sso])') && !confirm('Sign out? You need a new link to sign in again.')) e.preventDefault();
    if (!form.matches('.act, #plan form')) return;
    e.preventDefault();
    if (!dialog.open) opener = e.submitter?.id;
    clearTimeout(typing);
    const to = e.submitter?.getAttribute('formaction');
    send(form, to || 'plan', form.matches('.act') ? show : to === 'plan' ? refill : steps, e.submitter);
  });
  // The plan is updated as the user types.
  const follow = (form, wait) => {
    clearTimeout(typing);
    newest++;
    disableApply();
    typing = setTimeout(() => send(form, 'plan', steps), wait);
  };
  dialog.addEventListener('input', (e) => {
    if (e.target.type === 'file') take([...e.target.files], []);
    else follow(e.target.form, e.target.matches('textarea') ? 1000 : 300);
  });

  // Dropped files are a stack to deploy: a compose file and the files that it references. Nothing else is uploaded.
  let files = new Map(), folders = [];
  const base = (path) => path.split('/').at(-1);
  const inFolder = (folder, path) => new Promise((done) => {
    folder.getFile(path, {}, (entry) => entry.file(done, () => done()), () => done());
  });
  const named = async (text) => {
    const out = new Map(), all = new Set();
    const look = (more, dir) => (more.match(/[^\s'"[\]{},:=]+/g) || [])
      .filter((path) => !path.startsWith('/')) // those are in containers or on hosts
      .forEach((path) => all.add(dir + path.replace(/^\.\//, '')));
    if (!files.size && !folders.length) return out;
    look(text, '');
    if (![...all].some((path) => base(path) === '.env')) all.add('.env');
    for (const path of all) {
      // Files that were dropped without their folder are matched by name, if that is unique.
      let file = [...all].filter((p) => base(p) === base(path)).length === 1 && files.get(base(path));
      for (const folder of folders) file ||= await inFolder(folder, path);
      if (!file || file.size > 1 << 20) continue;
      out.set(path, file);
      if (/\.ya?ml$/.test(path)) look(await file.text(), path.slice(0, -base(path).length));
    }
    return out;
  };
  const take = async (some, dirs) => {
    const text = document.getElementById('plan-file'), name = document.getElementById('plan-name');
    if (!text) return;
    let main = some.find((f) => /^(docker-)?compose.*\.ya?ml$/i.test(f.name)) || some.find((f) => /\.ya?ml$/i.test(f.name) && !text.value.includes(f.name));
    if (!text.value && some.length === 1) [main] = some;
    for (const dir of dirs) {
      for (const is of ['compose.yaml', 'compose.yml', 'docker-compose.yml', 'docker-compose.yaml']) main ||= await inFolder(dir, is);
    }
    if (main) {
      if (changed(text) && text.value && !confirm('Replace what you have typed with ' + main.name + '?')) return;
      [files, folders] = [new Map(), []];
      text.value = await main.text();
      text.defaultValue = text.value; // it is in a file, so closing the dialog loses nothing
      if (dirs[0] && name && !name.value && !/^name:/m.test(text.value)) name.value = name.defaultValue = dirs[0].name.toLowerCase().replace(/[^a-z0-9_-]|^[_-]+/g, ''); // as commands do
    }
    some.filter((f) => f !== main).forEach((f) => files.set(f.name, f));
    folders.push(...dirs);
    follow(text.form, 0);
  };
  document.addEventListener('dragover', (e) => { if (document.getElementById('plan-file') || document.getElementById('do-deploy')) e.preventDefault(); });
  document.addEventListener('drop', async (e) => {
    const some = [], dirs = [], button = document.getElementById('do-deploy');
    for (const item of e.dataTransfer.items) {
      const entry = item.webkitGetAsEntry?.();
      if (entry?.isDirectory) dirs.push(entry);
      else if (item.kind === 'file') some.push(item.getAsFile());
    }
    if (!some.length && !dirs.length || !document.getElementById('plan-file') && (!button || button.disabled)) return;
    e.preventDefault();
    if (!document.getElementById('plan-file')) await send(button.form, 'plan', show);
    take(some, dirs);
  });
  dialog.addEventListener('click', (e) => { if (e.target.id === 'plan-cancel') dismiss(e); });
  dialog.addEventListener('close', () => {
    clearTimeout(typing);
    newest++;
    dialog.replaceChildren();
    [files, folders] = [new Map(), []];
    document.getElementById(opener)?.focus();
  });
})();
