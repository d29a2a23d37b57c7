// Formats the text of a log line: its level, the colors that its program chose, and JSON. Text is only ever added as text.
window.logFormat = (() => {
  const make = (tag, props) => Object.assign(document.createElement(tag), props);
  const escapes = /\x1b\[[0-?]*[ -/]*[@-~]|\x1b\][^\x07\x1b]*(?:\x07|\x1b\\)/g;
  const controls = /[\x00-\x08\x0b-\x1f\x7f-\x9f\u200b-\u200f\u202a-\u202e\u2060-\u2069\ufeff]/g;
  // plain removes escape sequences, and makes control characters visible.
  const plain = (text) => text.replace(/\r$/, '').replace(escapes, '')
    .replace(controls, (c) => '‹' + c.charCodeAt(0).toString(16).toUpperCase().padStart(2, '0') + '›');

  // Colors are reduced to the eight basic ones, for which both themes have a readable shade.
  const basic = (rgb) => (Math.max(...rgb) - Math.min(...rgb) < 40 ? 7 : rgb.reduce((n, v, i) => n | (v > Math.max(...rgb) * 0.6) << i, 0));
  const indexed = (n) => (n < 16 ? n % 8 : n > 231 ? 7 : basic([36, 6, 1].map((step) => Math.floor((n - 16) / step) % 6 * 51)));
  const restyle = (style, codes) => {
    while (codes.length) {
      const n = codes.shift();
      if (n === 0) style = {};
      else if (n === 38 || n === 48) {
        const color = codes.shift() === 5 ? indexed(codes.shift()) : basic(codes.splice(0, 3));
        if (n === 38) style.color = 'ansi' + color;
      } else if (n === 39) style.color = '';
      else if (n >= 30 && n <= 37 || n >= 90 && n <= 97) style.color = 'ansi' + n % 10;
      else if (n === 1 || n === 22) style.bold = n === 1 && 'bold';
      else if (n === 3 || n === 23) style.italic = n === 3 && 'italic';
      else if (n === 4 || n === 24) style.underline = n === 4 && 'underline';
    }
    return style;
  };
  const colored = (text) => {
    let style = {};
    return text.split(/\x1b\[([\d;]*)m/).flatMap((part, i) => {
      if (i % 2) style = restyle(style, part.split(';').map(Number));
      if (i % 2 || !part) return [];
      const className = Object.values(style).filter(Boolean).join(' ');
      return className ? make('span', { className, textContent: plain(part) }) : plain(part);
    });
  };

  const object = (text) => {
    try {
      return text.startsWith('{') ? JSON.parse(text) : null;
    } catch {
      return null;
    }
  };
  // indent works on the text, because parsing would round large numbers.
  const indent = (text) => {
    let depth = 0;
    const next = (step) => '\n' + '  '.repeat(Math.min(depth += step, 20));
    return text.replace(/"(?:[^"\\]|\\.)*"|\{\s*\}|\[\s*\]|[{}[\],:]|\s+/g, (t) => (
      t === '{' || t === '[' ? t + next(1) : t === '}' || t === ']' ? next(-1) + t : t === ',' ? t + next(0) : t === ':' ? ': ' : t.trim()));
  };

  const levels = [['error', /^(err|fatal|panic|crit|emerg|alert|severe|[56]0$)/i], ['warn', /^(warn|40$)/i], ['info', /^(info|notice|log$|30$)/i], ['debug', /^(debug|trace|[12]0$)/i]];
  const words = 'ERROR|ERR|FATAL|PANIC|CRIT|CRITICAL|EMERG|ALERT|SEVERE|WARN|WARNING|INFO|NOTICE|DEBUG|TRACE';
  const marked = new RegExp(`\\b(?:level|lvl|severity)="?(\\w+)|\\[(${words.toLowerCase()})\\]|^(error|warning|fatal|panic):|\\b(${words}|LOG(?=:))\\b`);
  // level returns the level that a line names near its beginning, or ''.
  const level = (line) => {
    const text = plain(line), json = object(text);
    const word = json ? json.level ?? json.severity ?? json.lvl ?? json['log.level'] : marked.exec(text.slice(0, 100))?.slice(1).find(Boolean);
    return levels.find(([, names]) => typeof word !== 'object' && names.test(word))?.[0] ?? '';
  };
  const message = (line) => {
    const text = plain(line);
    if (!object(text)) {
      const span = make('span');
      span.append(...colored(line));
      return span;
    }
    const details = make('details');
    details.append(make('summary', { textContent: text }));
    details.addEventListener('toggle', () => details.append(make('pre', { textContent: indent(text) })), { once: true });
    return details;
  };
  return { plain, level, message };
})();
