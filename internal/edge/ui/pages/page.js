// Keeps a page up to date: a stream delivers the blocks that changed. The page works without this script.
'use strict';
(() => {
  const $ = (id) => document.getElementById(id);
  const { page, query } = document.body.dataset;
  const title = document.title;
  const silence = 3000; // a stream without a heartbeat for this long is dead
  let source, last = Date.now(), paused = false, first = true, waiting = [];
  let skew = Number($('live').dataset.now) - Date.now(); // of the manager's clock

  // Times are as commands write them. A browser's own formats take it 40 ms before the first one.
  const two = (...all) => all.map((n) => String(n).padStart(2, '0'));
  const clock = (at) => two(at.getHours(), at.getMinutes(), at.getSeconds()).join(':');
  const date = (at) => two(at.getFullYear(), at.getMonth() + 1, at.getDate()).join('-') + ' ' + clock(at);
  const ago = (at) => {
    const seconds = (Date.now() + skew - at) / 1000, far = Math.abs(seconds);
    if (far < 60) return 'just now';
    const amount = far < 3600 ? Math.floor(far / 60) + ' min' : far < 172800 ? Math.floor(far / 3600) + ' h' : Math.floor(far / 86400) + ' days';
    return seconds > 0 ? amount + ' ago' : 'in ' + amount;
  };
  const elapsed = (at) => {
    const seconds = Math.max(0, Math.floor((Date.now() + skew - at) / 1000));
    return (seconds < 60 ? '' : Math.floor(seconds / 60) + 'm') + seconds % 60 + 's';
  };
  const times = (root, which = 'time') => root.querySelectorAll(which).forEach((t) => {
    const at = new Date(t.dateTime), relative = t.matches('.ago'), text = (relative ? ago : t.matches('.elapsed') ? elapsed : date)(at);
    t.title ||= relative ? date(at) : t.textContent; // which is in UTC
    if (t.textContent !== text) t.textContent = text;
  });
  setInterval(() => times(document, 'time.ago'), 10000);
  setInterval(() => times(document, 'time.elapsed'), 1000);

  // Nothing moves under the pointer, and open and focused elements keep their state.
  const busy = (el) => el.matches(':hover, :focus-within') && matchMedia('(hover: hover)').matches;
  const selected = (el) => !getSelection().isCollapsed && el.contains(getSelection().anchorNode);
  // A node's tasks are drawn as the server does: all of one state by one path. The legend has the shapes.
  const draw = (svg, marks) => {
    const paths = {};
    [...marks].forEach((m, i) => { paths[m] = (paths[m] || '') + 'M' + i % 10 * 18 + ' ' + Math.floor(i / 10) * 18 + shapes[m].getAttribute('d'); });
    svg.dataset.marks = marks;
    svg.replaceChildren(...Object.entries(paths).map(([m, d]) => {
      const path = shapes[m].cloneNode();
      path.setAttribute('d', d);
      return path;
    }));
  };
  const shapes = Object.fromEntries([...document.querySelectorAll('#legend path')].map((p) => [p.getAttribute('class')[0], p]));
  const put = (el, { html, marks, tally }) => {
    if (marks) { // only states of tasks have changed
      draw(el.querySelector('.tasks'), marks);
      el.querySelector('.tally').firstChild.data = tally;
      return;
    }
    const open = [...el.querySelectorAll('details[open]')].map((d) => d.id);
    const shut = [...el.querySelectorAll('details:not([open])')].map((d) => d.id);
    const active = el.contains(document.activeElement) && document.activeElement;
    const on = active && (active.id ? '#' + CSS.escape(active.id) : active.matches('summary') ? '#' + CSS.escape(active.parentNode.id) + ' summary' : 'a[href="' + CSS.escape(active.getAttribute('href')) + '"]');
    el.innerHTML = html;
    open.forEach((id) => $(id)?.setAttribute('open', ''));
    shut.forEach((id) => $(id)?.removeAttribute('open'));
    if (on) el.querySelector(on)?.focus();
    times(el);
    if ($('find').value) filter(el);
    el.dispatchEvent(new Event('shown', { bubbles: true })); // page-specific scripts continue from here
  };
  // New problems are announced to screen readers, even while updates of their list are held back.
  const problems = (root) => [...root.querySelectorAll('[data-problem]')];
  let known = new Set(problems(document).map((p) => p.dataset.problem));
  const news = (html) => {
    const all = problems(new DOMParser().parseFromString(html, 'text/html'));
    const more = all.filter((p) => !known.has(p.dataset.problem));
    known = new Set(all.map((p) => p.dataset.problem));
    if (!all.length) $('news').textContent = '';
    if (more.length) $('news').textContent = (more.length > 1 ? more.length + ' new problems: ' : 'New problem: ') + more[0].querySelector('h3').textContent;
  };
  const later = (m) => { // the section of a block brings all of its blocks
    waiting = waiting.filter((w) => (w.id === m.id ? !w.marks && m.marks : m.marks || !$(m.id).contains($(w.id)))).concat(m);
    $('waits').hidden = Boolean(paused);
  };
  const apply = (m, now) => {
    const el = $(m.id);
    if (!el) return;
    if (m.id === 'problems' || m.id === 'health') news(m.html);
    if (paused || (!first && now !== true && (m.moves && busy(el) || selected(el) || waiting.some((w) => $(w.id)?.contains(el) && !w.marks)))) later(m);
    else put(el, m);
  };
  const settle = (now) => {
    if (paused) return;
    const due = waiting;
    waiting = [];
    $('waits').hidden = true;
    due.forEach((m) => apply(m, now));
  };
  $('waits').addEventListener('click', () => settle(true));
  document.addEventListener('pointerout', () => setTimeout(settle, 300));
  document.addEventListener('selectionchange', () => setTimeout(settle, 300));
  document.addEventListener('focusout', () => setTimeout(settle, 300));

  const filter = (root) => {
    const want = $('find').value.trim().toLowerCase();
    root.querySelectorAll('[data-name]').forEach((el) => el.classList.toggle('hidden', want !== '' && !el.dataset.name.toLowerCase().includes(want)));
  };
  $('find').addEventListener('input', () => filter(document));
  const status = (state, text) => {
    $('live').className = 'badge ' + state;
    if ($('live').textContent !== text) $('live').textContent = text;
  };
  const count = (n) => { document.title = (n ? '(' + n + ') ' : '') + title; };

  const stale = (text) => {
    if (!text && !document.body.matches('.stale')) return;
    document.body.classList.toggle('stale', text !== '');
    $('stale').hidden = text === '';
    if ($('stale').textContent !== text) $('stale').textContent = text;
    document.querySelectorAll(text ? '.act button:enabled' : '.act button[data-stale]').forEach((b) => { // prevents actions on stale data
      b.disabled = text !== '';
      b.toggleAttribute('data-stale', text !== '');
    });
  };
  let reason = ''; // why the manager or the proxy refuses the stream
  let ended = false; // the session was revoked or has expired, so reconnecting cannot help
  const lost = () => {
    first = true; // what comes next replaces outdated data at once
    count('?');
    status('down', ended ? 'Signed out' : 'Disconnected');
    stale((ended ? 'Your session ended at ' : 'The connection was lost at ') + clock(new Date(last)) + '. The data below is from that time. ' + (reason || 'Reconnecting…'));
  };
  // The first stream leaves out what the page has.
  let have = (query ? '&' : '?') + 'have=' + [...document.querySelectorAll('[data-sum]')].map((s) => s.dataset.sum).join('.');
  const connect = () => {
    source?.close();
    if (ended) return;
    source = new EventSource('live/' + page + query + have);
    have = '';
    source.addEventListener('beat', (e) => {
      last = Date.now();
      first = false; // until then, the page was as it is
      const beat = JSON.parse(e.data);
      [skew, reason] = [beat.now - last, ''];
      count(beat.problems);
      $('count').hidden = !beat.problems;
      if ($('count').firstChild.textContent !== String(beat.problems)) $('count').firstChild.textContent = beat.problems;
      status(...paused ? ['idle', 'Paused at ' + paused] : ['ok', 'Live']);
      stale('');
    });
    source.addEventListener('error', lost);
    source.addEventListener('block', (e) => {
      last = Date.now();
      apply(JSON.parse(e.data));
    });
    source.addEventListener('marks', (e) => {
      JSON.parse(e.data).forEach((m) => apply(m));
      document.dispatchEvent(new Event('shown'));
    });
  };
  let retried = 0;
  setInterval(async () => {
    const closed = source?.readyState === EventSource.CLOSED;
    if (ended || document.hidden || !closed && Date.now() - last < silence) return;
    lost();
    if (Date.now() - Math.max(last, retried) < (closed ? 1000 : 4 * silence)) return; // a silent connection may recover
    retried = Date.now();
    connect();
    const answer = closed && await fetch('wrong').catch(() => null);
    if (!answer || answer.ok) return;
    reason = (await answer.text()).replace(/^\{"message":"(.*)"\}\s*$/, '$1').slice(0, 300);
    if (![401, 403].includes(answer.status) || answer.headers.has('Retry-After')) return;
    ended = true;
    source.close();
    lost();
  }, 500);
  addEventListener('offline', lost);
  // A browser opens few connections to one server: a hidden tab releases its own.
  document.addEventListener('visibilitychange', () => {
    if (document.hidden) source?.close();
    else if (!ended) { [last, first] = [Date.now(), true]; connect(); }
  });
  setInterval(async () => {
    if (ended || !document.hidden) return;
    count(await fetch('wrong').then(async (r) => (r.ok ? Number(await r.text()) : '?'), () => '?'));
  }, 60000);

  const pause = () => {
    paused = !paused && clock(new Date());
    $('pause').setAttribute('aria-pressed', Boolean(paused));
    if (!document.body.matches('.stale')) status(...paused ? ['idle', 'Paused at ' + paused] : ['ok', 'Live']);
    settle();
  };
  $('pause').addEventListener('click', pause);
  $('nokeys').checked = localStorage.nokeys === '1';
  $('nokeys').addEventListener('change', (e) => { localStorage.nokeys = e.target.checked ? '1' : ''; });
  document.addEventListener('keydown', (e) => {
    if (e.ctrlKey || e.metaKey || e.altKey || localStorage.nokeys === '1' || e.target.matches('input:not([type=checkbox]), textarea, select')) return;
    if (e.key === '/') { e.preventDefault(); $('find').focus(); }
    if (e.key === 'p') pause();
    if (e.key === '?' && !document.querySelector('dialog[open]')) $('help').showModal();
  });

  times(document);
  if (!document.hidden) connect();
})();
