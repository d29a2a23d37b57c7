// Shows log lines in blocks, newest last. A block has one element per line while it is near the viewport, and is a single
// text node otherwise: that needs far less memory, and can still be searched and copied.
(() => {
  const most = 50000, block = 500, first = 1000;
  const { page, query } = document.body.dataset;
  const params = new URLSearchParams(query);
  if (page !== 'logs' || !params.get('name')) return;
  const form = () => document.getElementById('ask');
  const make = (tag, props) => Object.assign(document.createElement(tag), props);
  const box = make('div', { id: 'lines', className: 'card', tabIndex: 0, ariaLabel: 'Log lines', role: 'log', ariaLive: 'off' });
  const older = make('button', { type: 'button' });
  const newer = make('button', { type: 'button', id: 'newer', className: 'primary', hidden: true });
  document.querySelector('main').append(box, newer);
  const at = params.get('at'); // the time of a line that is shown among its neighbours
  let asked, count, waiting, keys, oldest, newest, stop = new AbortController(), heard;

  const { plain, level, message } = window.logFormat;
  const clock = (time) => {
    const t = new Date(time), local = new Date(t - t.getTimezoneOffset() * 60000).toISOString();
    return (t.toDateString() === new Date().toDateString() ? '' : local.slice(0, 10) + ' ') + local.slice(11, 23);
  };
  // Tasks get their colors in the order in which they appear, so that a few tasks never share one.
  const colors = new Map();
  const color = (l) => 'task' + (colors.get(l.task) ?? colors.set(l.task, colors.size % 8).get(l.task));
  let widest = 0; // of the tasks' labels, so that the messages line up
  const label = (l) => {
    const text = l.task + ' ' + l.node;
    if (text.length > widest) box.style.setProperty('--label', Math.min(widest = text.length, 40) + 'ch');
    return text;
  };
  const wanted = (l) => {
    const least = document.getElementById('level').value;
    return !least || !l.time || [least, 'error'].includes(level(l.line || ''));
  };
  const key = (l) => l.taskId + l.place;
  const origin = (l) => clock(l.time) + ' ' + l.task + ' ' + l.node + ' ';
  const remark = (l) => l.note || l.notice || l.error;
  const notice = (l) => (remark(l) ? '-- ' + remark(l) + ' --' : '');
  const row = (l) => {
    if (notice(l)) return make('p', { className: 'note', textContent: notice(l) });
    const severity = level(l.line || '');
    const p = make('div', { className: ['log', color(l), severity, l.beside ? 'beside' : '', key(l) === params.get('line') ? 'here' : ''].join(' ') });
    const around = asked.get('find') && 'logs?' + new URLSearchParams({ name: params.get('name'), at: l.time, line: key(l) });
    p.append(
      make(around ? 'a' : 'span', { className: 'at', textContent: clock(l.time), ...around && { href: around, title: 'Show the lines around it' } }),
      make('span', { className: 'task', textContent: label(l), title: l.stream }),
      make('span', { className: 'level', textContent: severity }),
      message(l.line || ''));
    return p;
  };
  const linesOf = (b) => b.lines || JSON.parse(b.packed);
  const unfold = (b) => {
    if (b.lines) return;
    b.lines = linesOf(b);
    b.packed = null;
    b.replaceChildren(...b.lines.map(row));
  };
  const fold = (b) => {
    if (!b.lines) return;
    b.textContent = b.lines.map((l) => notice(l) || origin(l) + plain(l.line || '')).join('\n');
    b.packed = JSON.stringify(b.lines);
    b.lines = null;
  };
  const lazy = 'oncontentvisibilityautostatechange' in box; // the browser says what is near
  box.addEventListener('contentvisibilityautostatechange', (e) => (e.skipped && e.target !== box.lastElementChild ? fold : unfold)(e.target), true);
  const fill = (lines, before) => {
    const last = box.lastElementChild, room = before || last === older ? 0 : Math.max(0, block - last.lines.length);
    lines.slice(0, room).forEach((l) => {
      last.lines.push(l);
      last.append(row(l));
    });
    const made = [];
    for (let i = room; i < lines.length; i += block) {
      const some = lines.slice(i, i + block);
      made.push(make('div', { lines: some, from: some.find((l) => l.time)?.time }));
      if (lazy) fold(made.at(-1));
      else made.at(-1).replaceChildren(...some.map(row));
    }
    if (before) older.after(...made);
    else box.append(...made);
    if (box.lastElementChild !== older) unfold(box.lastElementChild); // more lines come there
    count += lines.length;
  };
  const atEnd = () => box.scrollHeight - box.scrollTop - box.clientHeight < 40;
  const paused = () => document.getElementById('pause').getAttribute('aria-pressed') === 'true';
  const down = (again, was = 0) => { // blocks get their true height when they are laid out
    if (box.scrollTop < was) return; // the user has scrolled up
    box.scrollTop = box.scrollHeight;
    const top = box.scrollTop - 1;
    if (again) requestAnimationFrame(() => down(again - 1, top));
  };
  const show = () => { // at the end, with everything that waits
    fill(waiting);
    waiting = [];
    newer.hidden = true;
    while (count > most && older.nextElementSibling) {
      count -= linesOf(older.nextElementSibling).length;
      older.nextElementSibling.remove();
      oldest = older.nextElementSibling?.from;
    }
    down(4);
  };
  const take = (lines) => {
    lines = lines.filter((l) => {
      if (l.live) older.textContent = newest ? 'Load earlier lines' : 'No lines yet';
      if (remark(l)) return true;
      if (!l.time || keys.has(key(l))) return false;
      keys.add(key(l));
      oldest ??= l.time;
      newest = l.time;
      return wanted(l);
    });
    if (keys.size > most) keys = new Set([...keys].slice(-most / 2));
    if (!lines.length) return;
    const follow = atEnd() && !paused();
    waiting = waiting.concat(lines).slice(-most);
    if (follow) show();
    else {
      newer.textContent = waiting.length + ' new lines';
      newer.hidden = false;
    }
  };
  // read asks for lines and passes them on as they come.
  const read = async (more, signal, each) => {
    const q = new URLSearchParams(asked);
    Object.entries(more).forEach(([k, v]) => q.set(k, v));
    const answer = await fetch('lines?' + q, { signal });
    if (!answer.ok) {
      each([{ error: (await answer.json()).message }]);
      return false;
    }
    const text = answer.body.pipeThrough(new TextDecoderStream()).getReader();
    for (let rest = ''; ;) {
      const { value, done } = await text.read();
      if (done) return true;
      heard = Date.now();
      const parts = (rest + value).split('\n');
      rest = parts.pop();
      each(parts.map((p) => JSON.parse(p)));
    }
  };
  // follow resumes after the last line when the connection is lost. Duplicates are detected by position.
  const follow = async () => {
    const { signal } = stop = new AbortController();
    heard = Date.now();
    const from = newest ? { since: new Date(Date.parse(newest) - 5000).toISOString() } : { last: first };
    const ok = await read({ follow: 1, ...from }, signal, take).catch(() => true);
    if (ok && !signal.aborted) setTimeout(() => { if (!signal.aborted && !document.hidden) follow(); }, 1000);
  };
  // earlier puts lines before the first one. Many may have its time: a program's lines are stamped together.
  const earlier = async () => {
    const until = oldest || new Date().toISOString(), there = new Set();
    for (let b = older.nextElementSibling; b?.from === until; b = b.nextElementSibling) linesOf(b).forEach((l) => there.add(key(l)));
    let lines = [];
    older.disabled = true;
    await read({ until, last: first + there.size }, stop.signal, (more) => { lines = lines.concat(more); }).catch(() => {});
    older.disabled = false;
    lines = lines.filter((l) => l.time && !there.has(key(l)));
    older.textContent = lines.length ? 'Load earlier lines' : 'There are no earlier lines';
    if (!lines.length) return;
    oldest = lines[0].time;
    lines = lines.filter(wanted);
    const from = box.scrollHeight - box.scrollTop;
    fill(lines, true);
    box.scrollTop = box.scrollHeight - from;
  };
  const begin = async () => {
    stop.abort();
    asked = new URLSearchParams(new FormData(form()));
    if (!asked.get('find')) asked.delete('find');
    [count, waiting, keys, oldest, newest] = [0, [], new Set(), null, null];
    box.replaceChildren(older);
    older.textContent = 'Loading…';
    newer.hidden = true;
    if (!at || asked.get('find')) return follow();
    const { signal } = stop = new AbortController();
    await read({ since: at, limit: first }, signal, take).catch(() => {});
    await earlier();
    [...box.children].filter((b) => b !== older && linesOf(b).some((l) => key(l) === params.get('line'))).forEach(unfold);
    box.querySelector('.here')?.scrollIntoView({ block: 'center' });
    newer.textContent = 'Go to the newest lines';
    newer.hidden = false;
    return null;
  };
  older.addEventListener('click', earlier);
  newer.addEventListener('click', () => {
    if (at && !asked.get('find')) location.href = 'logs?name=' + encodeURIComponent(params.get('name'));
    else show();
  });
  // The user's choices survive a re-render of the form.
  let chosen = [];
  document.addEventListener('input', (e) => {
    if (e.target.form?.id === 'ask') chosen = [...form().elements].map((f) => [f.value, f.checked]);
  });
  document.addEventListener('shown', () => [...form()?.elements ?? []].forEach((f, i) => {
    if (chosen[i]) [f.value, f.checked] = chosen[i];
  }));
  document.addEventListener('submit', (e) => {
    if (e.target.id !== 'ask' || e.submitter?.value === 'text') return;
    e.preventDefault();
    begin();
  });
  document.addEventListener('change', (e) => { if (e.target.form?.id === 'ask' && e.target.type !== 'search') begin(); });
  document.addEventListener('visibilitychange', () => {
    if (at && !asked.get('find')) return;
    stop.abort();
    if (!document.hidden) follow();
  });
  setInterval(() => {
    if (Date.now() - heard < 6000 || document.hidden || stop.signal.aborted || at) return;
    stop.abort();
    follow();
  }, 2000);
  const { https, regexp, find } = form()?.elements ?? {};
  if (params.has('failed') && https) {
    [https.checked, regexp.checked, find.value] = [true, true, String.raw` 5\d\d \d+B `];
    chosen = [...form().elements].map((f) => [f.value, f.checked]);
  }
  begin();
})();
