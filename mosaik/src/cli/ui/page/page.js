// Draws `view.json` once a second. Text from the network enters the document only through `make`, as text nodes.

const INTERVAL_MS = 1000;
const TIMEOUT_MS = 5000;
// The number of problems that show before a click on "more".
const FIRST_PROBLEMS = 4;
// The first scale keeps the smallest labels at ten pixels. A wider flow scrolls sideways, unless the user asks to fit it.
const [MIN_SCALE, MAX_SCALE] = [0.91, 1.15];
const MARGIN = 14;
const MAX_TILES = 10;
// Half of the straight part of an edge at a label.
const LABEL_REACH = 14;
const STATES = ["ok", "risk", "fault", "silent", "gone"];

// Each icon is 14 units wide. It has a filled sign, a stroked glyph, or both.
const DISC = "M7 0a7 7 0 1 0 0 14A7 7 0 0 0 7 0z";
const ICONS = {
  ok: [DISC, "M4.2 7.3l2 2 3.6-4.2"],
  risk: ["M5.7 .8a1.5 1.5 0 0 1 2.6 0l6 10.4a1.5 1.5 0 0 1-1.3 2.3H1a1.5 1.5 0 0 1-1.3-2.3z", "M7 4.6v3.2M7 10.6v.1"],
  fault: [DISC, "M4.6 4.6l4.8 4.8M9.4 4.6L4.6 9.4"],
  node: [null, "M3 1.5h8a1.5 1.5 0 0 1 1.5 1.5v8a1.5 1.5 0 0 1-1.5 1.5H3A1.5 1.5 0 0 1 1.5 11V3A1.5 1.5 0 0 1 3 1.5z"],
  topic: [null, "M1 4.5q3-3 6 0t6 0M1 9.5q3-3 6 0t6 0"],
  service: [null, "M1.5 4.5h11l-3-3M12.5 9.5h-11l3 3"],
  group: [null, "M7 1l6 3-6 3-6-3zM1 7.2l6 3 6-3M1 10.2l6 3 6-3"],
  leader: ["M7 0l2.1 4.5 4.9.6-3.6 3.4.9 4.9L7 11l-4.3 2.4.9-4.9L0 5.1l4.9-.6z", null],
  dot: ["M7 4a3 3 0 1 0 0 6 3 3 0 0 0 0-6z", null],
  yes: [null, "M2.5 7.5l3 3 6-7"],
  missing: [null, "M0 7h2.5M5.75 7h2.5M11.5 7H14"],
};

let view = null;
let nodesByPeer = new Map();
// The key of the selected item, and the last name that the item had.
let chosen = null;
let chosenName = "";
// Returns the focus to the box or the button that has made the selection.
let refocusChooser = null;
let showsAllProblems = false;
let isFitted = false;

// Elements

const byId = (id) => document.getElementById(id);
const html = (tag, ...rest) => make(document.createElement(tag), ...rest);
const svg = (tag, ...rest) => make(document.createElementNS("http://www.w3.org/2000/svg", tag), ...rest);

function make(element, attributes, ...children) {
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
  const present = children.flat(Infinity).filter(Boolean);
  element.append(...present.map((child) => (child instanceof Node ? child : visible(String(child)))));
  return element;
}

// Shows the characters that would break a line or reverse the text around them.
const visible = (text) =>
  text.replace(/[\p{Cc}\p{Bidi_Control}]/gu, (c) => (c === "\n" ? "\\n" : `\\u{${c.codePointAt(0).toString(16)}}`));

// Changes an element's children in place, so that focus, tooltips and selections outlast an update.
function patch(parent, ...children) {
  const wanted = children.flat(Infinity).filter(Boolean);
  wanted.forEach((fresh, index) => {
    const old = parent.childNodes[index];
    if (!old) return parent.append(fresh);
    if (old.isEqualNode(fresh)) return;
    if (old.nodeName !== fresh.nodeName || !(old instanceof Element)) return old.replaceWith(fresh);
    for (const name of old.getAttributeNames()) if (!fresh.hasAttribute(name)) old.removeAttribute(name);
    for (const { name, value } of fresh.attributes) old.setAttribute(name, value);
    patch(old, [...fresh.childNodes]);
  });
  while (parent.childNodes.length > wanted.length) parent.lastChild.remove();
}

function shapes(name) {
  const [sign, glyph] = ICONS[name] ?? ICONS.fault;
  return [sign && svg("path", { class: "sign", d: sign }), glyph && svg("path", { class: "glyph", d: glyph })];
}

const icon = (name) => svg("svg", { class: "icon", viewBox: "0 0 14 14", "aria-hidden": true }, shapes(name));
const marked = (classes, name, text) => html("span", { class: `marked ${classes}` }, icon(name), text);
// Causes put names between backticks.
// A backtick inside a word belongs to a name.
const prose = (text) => text.split(/(?<![^\s(])`(.+?)`(?=[\s.,:;)]|$)/s).map((part, index) => (index % 2 ? html("code", {}, part) : part));
const noun = (count, word) => (count === 1 ? word : `${word}s`);
const counted = (count, word) => `${count} ${noun(count, word)}`;
const some = (names) => (names.length > 4 ? `${names.slice(0, 3).join(", ")} and ${names.length - 3} more` : names.join(", "));
const clock = (ms) => new Date(ms).toLocaleTimeString([], { hourCycle: "h23" });
const isTrouble = (state) => STATES.indexOf(state) >= STATES.indexOf("risk");
const isDown = (node) => node.state === "silent" || node.state === "gone";
const lastAnswer = (at) => at && `last answer at ${clock(at)}`;
const number = (value) => value?.toLocaleString("en", { maximumFractionDigits: value < 10 ? 1 : 0 });
const nodeOf = (peer) => nodesByPeer.get(peer);

// A key identifies an item in all views. Its kind is "program", "node", "topic", "service", "group" or "method".
const keyFor = (kind, id) => JSON.stringify([kind, id]);
const selectable = (key) => ({ "data-key": key, "aria-pressed": key === chosen });
// Several rows can select the same item, so `row` tells their buttons apart.
const chooser = (key, text, row = "") => html("button", { ...selectable(key), "data-row": row }, text);

// The header and the problems

function drawHeader() {
  const pill = (state, text) => html("span", { class: `pill ${state}` }, icon(state), text);
  const pills = ["fault", "risk"].flatMap((severity) => {
    const count = view.problems.filter((problem) => problem.severity === severity).length;
    return count ? [pill(severity, counted(count, severity))] : [];
  });
  if (!pills.length) pills.push(pill("ok", "No problems"));
  document.title = `${pills.map((it) => it.textContent).join(", ")} · mosaik`;
  patch(byId("verdict"), pills);

  const total = (count, word) => count > 0 && html("span", {}, html("b", {}, count), ` ${noun(count, word)}`);
  const down = view.nodes.filter(isDown).length;
  patch(
    byId("totals"),
    total(view.nodes.length, "node"),
    down > 0 && marked("fault", "fault", `${down} down`),
    ["topic", "service", "group"].map((kind) => total(view.flow.boxes.filter((box) => box.kind === kind).length, kind)),
    view.network && html("span", {}, "network ", html("b", {}, view.network)),
  );
}

function drawProblem({ severity, subject, cause, remedy, code, nodes, answered_at }) {
  const reporters = nodes.filter((name) => name !== subject.name || subject.kind !== "node");
  const seen = reporters.length ? ` · on ${some(reporters)}` : "";
  const since = answered_at && `; ${lastAnswer(answered_at)}`;
  const text = [subject.kind, subject.name && " ", html("b", {}, subject.name), ": ", prose(cause), since, " "];
  const advice = html("small", {}, "→ ", prose(remedy), seen, ` [${code}]`);
  return html("div", { class: `problem ${severity}` }, marked("", severity, severity), html("p", {}, text, advice));
}

function drawProblems() {
  // A silent node is the likely cause of the other problems, so they must not push it out of sight.
  const isSilence = (problem) => problem.code === "node_silent";
  const problems = view.problems.toSorted((a, b) => isSilence(b) - isSilence(a));
  const more = problems.length - FIRST_PROBLEMS;
  patch(
    byId("problems"),
    problems.slice(0, showsAllProblems ? Infinity : FIRST_PROBLEMS).map(drawProblem),
    more > 0 && html("button", {}, showsAllProblems ? "Show fewer" : `Show ${more} more`),
  );
}

// The flow

const ruler = document.createElement("canvas").getContext("2d");
const FONTS = getComputedStyle(document.body).fontFamily;

// The name and the place of a program's box change with its nodes. Its executable and its handles don't.
function keyOf(box) {
  if (box.kind !== "node") return keyFor(box.kind, box.name);
  const { program, handles } = nodeOf(box.nodes[0].peer).about;
  return keyFor("program", [program, handles.map(({ verb, name }) => [verb, name])]);
}

// The index of the box that holds the selected item, or -1.
function chosenBox() {
  if (!chosen) return -1;
  const [kind, id] = JSON.parse(chosen);
  const key = kind === "method" ? keyFor("service", ownerOf(id)) : chosen;
  return view.flow.boxes.findIndex((box) => (kind === "node" ? box.nodes.some((node) => node.peer === id) : keyOf(box) === key));
}

function measure(text, font) {
  ruler.font = `${font} ${FONTS}`;
  return ruler.measureText(visible(text)).width;
}

// A line of text, which is squeezed if the font makes it wider than `room`.
function line(text, font, room, attributes) {
  const squeeze = measure(text, font) > room ? { textLength: room, lengthAdjust: "spacingAndGlyphs" } : {};
  return svg("text", { ...attributes, ...squeeze }, text);
}

function drawFlow() {
  const { flow, layout } = view;
  const selected = chosenBox();
  const touches = (edge) => edge.from === selected || edge.to === selected;
  if (!layout?.boxes.length) {
    byId("zoom").hidden = true;
    const text = layout
      ? `No node answers.${view.last_seen ? ` The last node was seen at ${clock(view.last_seen)}.` : ""}`
      : "This flow is too large for the page. `mosaik graph` prints all of it.";
    return patch(byId("flow"), html("p", { class: "empty" }, prose(text)));
  }

  const near = new Set([selected, ...flow.edges.filter(touches).flatMap((edge) => [edge.from, edge.to])]);
  const dim = (isNear) => (selected < 0 || isNear ? "" : "dimmed");
  const ports = spreadPorts();
  const edges = flow.edges.map((edge, index) => ({ edge, ...drawEdge(edge, layout.edges[index], ports[index], dim(touches(edge))) }));
  // Trouble is drawn last, and so on top.
  edges.sort((a, b) => isTrouble(a.edge.state) - isTrouble(b.edge.state));
  const boxes = flow.boxes.map((box, index) => drawBox(box, layout.boxes[index], index === selected ? "chosen" : dim(near.has(index))));

  const passes = layout.edges.flatMap((route) => route.via).map(([x, y]) => ({ x, y, width: 0, height: 28 }));
  const parts = [...layout.boxes, ...passes];
  const span = (centre, size) => {
    const start = Math.min(...parts.map((it) => it[centre] - it[size] / 2)) - MARGIN;
    return [start, Math.max(...parts.map((it) => it[centre] + it[size] / 2)) + MARGIN - start];
  };
  const [[left, width], [top, height]] = [span("x", "width"), span("y", "height")];
  const fitted = Math.min(MAX_SCALE, (byId("flow").clientWidth - 21) / width);
  const scale = isFitted ? fitted : Math.max(MIN_SCALE, fitted);
  byId("zoom").hidden = fitted >= MIN_SCALE;
  byId("zoom").textContent = isFitted ? "Enlarge" : "Fit to window";
  const frame = { viewBox: `${left} ${top} ${width} ${height}`, width: width * scale, height: height * scale };
  patch(byId("flow"), svg("svg", frame, edges.map((it) => it.wire), edges.map((it) => it.label), boxes));
}

// Gives each end of an edge a point of its own on the side of its box. The order of the points avoids crossings.
function spreadPorts() {
  const sides = new Map();
  const ports = view.flow.edges.map((edge, index) => {
    const { via } = view.layout.edges[index];
    return [[edge.from, via[0]], [edge.to, via.at(-1)]].map(([box, [x, y]]) => {
      const place = view.layout.boxes[box];
      const port = { place, x: place.x + (Math.sign(x - place.x) * place.width) / 2, towards: y };
      const side = `${box} ${port.x}`;
      sides.set(side, [...(sides.get(side) ?? []), port]);
      return port;
    });
  });
  for (const side of sides.values()) {
    side.sort((a, b) => a.towards - b.towards);
    const step = Math.min(12, (side[0].place.height - 18) / side.length);
    side.forEach((port, index) => (port.y = port.place.y + (index - (side.length - 1) / 2) * step));
  }
  return ports;
}

// An edge runs straight through each column of boxes, and bends only between them.
function drawEdge(edge, route, [start, end], dimmed) {
  const way = Math.sign(end.x - start.x);
  const tip = end.x - 7 * way;
  // A label that is nearly level with a port moves there, which saves a bend.
  const level = (y) => [end, start].find((port) => Math.abs(port.y - y) < 9)?.y ?? y;
  const via = route.via.length === 1 ? [[route.label[0], level(route.label[1])]] : route.via;
  const runs = via.map(([x, y], index) => {
    const reach = way * (index % 2 ? start.place.width / 2 + 6 : LABEL_REACH);
    return [x - reach, x + reach, y];
  });
  let [d, x, y] = [`M${start.x} ${start.y}`, start.x, start.y];
  for (const [from, to, next] of [...runs, [tip, tip, end.y]]) {
    d += `C${(x + from) / 2} ${y} ${(x + from) / 2} ${next} ${from} ${next}H${to}`;
    [x, y] = [to, next];
  }
  const weight = isTrouble(edge.state) ? 2 : Math.min(3, 1.1 + Math.log10(1 + (edge.rate ?? 0)) / 4);
  const group = { class: `edge ${edge.state} ${edge.missing ? "missing" : ""} ${dimmed}` };
  const wire = svg(
    "g",
    group,
    svg("path", { class: "wire", d, "stroke-width": weight.toFixed(1) }),
    svg("path", { class: "arrow", d: `M${end.x} ${end.y}L${tip - way} ${end.y - 4}v8z` }),
  );
  return { wire, label: drawLabel(edge, via.length === 1 ? via[0] : route.label, group) };
}

function drawLabel(edge, [x, y], group) {
  if (!edge.label.length) return null;
  const [font, room] = ["600 11px", 72];
  // A mistyped name can be long. The problems and the tooltip have all of it.
  const lines = edge.label.map((text) => ([...text].length > 16 ? `…${[...text].slice(-14).join("")}` : text));
  const width = Math.min(room, Math.max(...lines.map((text) => measure(text, font)))) + (isTrouble(edge.state) ? 12 : 6);
  const height = 12.5 * lines.length + 6;
  return svg(
    "g",
    group,
    svg("title", {}, describe(edge)),
    svg("rect", { x: x - width / 2, y: y - height / 2, width, height, rx: 6 }),
    lines.map((text, index) => line(text, font, room, { x, y: y - height / 2 + 13 + 12.5 * index })),
  );
}

function describe(edge) {
  const ends = [edge.from, edge.to].map((index) => view.flow.boxes[index]);
  if (edge.verb === "sends") return `\`${ends[0].name}\` sends to \`${ends[1].name}\`: ${edge.missing?.cause ?? edge.label.join(", ")}`;
  const program = ends.find((box) => box.kind === "node");
  const facts = edge.missing ? edge.missing.cause : edge.label.join(", ");
  const culprits = edge.holding_back.length ? ` (${some(edge.holding_back)})` : "";
  return `\`${program.name}\` ${verbOf(edge)} \`${edge.name}\`${facts && ": "}${facts}${culprits}`;
}

function drawBox(box, { x, y, width, height, lines }, emphasis) {
  const isProgram = box.kind === "node";
  const left = isProgram ? 12 : 32;
  const at = (dx, dy) => `translate(${dx} ${dy})`;
  const radius = { node: 8, topic: 24, service: 14, group: 4 }[box.kind];
  const below = 21 + 16 * lines.length;
  const tile = ({ state, name }, index) =>
    svg(
      "g",
      { transform: at(left + 11 * index, below + 10) },
      svg("title", {}, `${name}: ${state}`),
      isTrouble(state)
        ? svg("g", { class: state, transform: "translate(-1 -1) scale(.72)" }, shapes(state))
        : svg("rect", { class: `tile ${state}`, width: 8, height: 8, rx: 2 }),
    );
  const classes = `box ${box.kind} ${isTrouble(box.state) ? box.state : ""} ${emphasis}`;
  return svg(
    "g",
    { class: classes, transform: at(x - width / 2, y - height / 2), tabindex: 0, role: "button", ...selectable(keyOf(box)) },
    svg("rect", { class: "frame", width, height, rx: radius }),
    !isProgram && svg("g", { transform: at(12, height / 2 - 7) }, shapes(box.kind)),
    lines.map((text, index) => line(text, "600 13px", width - left - 8, { class: "name", x: left, y: 22 + 16 * index })),
    line(box.detail, "11px", width - left - 8, { class: "detail", x: left, y: below }),
    box.nodes.slice(0, MAX_TILES).map(tile),
    box.nodes.length > MAX_TILES && svg("text", { class: "detail", x: left + 11 * MAX_TILES, y: below + 17.5 }, "…"),
    isTrouble(box.state) && svg("g", { transform: `${at(width - 14, -8)} scale(1.35)` }, shapes(box.state)),
  );
}

// Lists the missing edges whose cause no problem gives.
function drawMissing() {
  const isReported = (edge) => edge.verb === "sends" ? edge.state === "fault" : view.problems.some((problem) => problem.subject.name === edge.name);
  const listed = view.flow.edges.filter((edge) => edge.missing && !isReported(edge));
  patch(byId("missing"), listed.map((edge) => html("li", {}, prose(describe(edge)))));
}

// The tables and the timeline

// The state of a group, and the words for it.
function healthOf({ is_online, spare, keys }) {
  if (!is_online) return ["fault", keys?.offline ? `${counted(keys.offline, "key")} offline` : "offline"];
  if (spare === 0) return ["risk", "no voter to spare"];
  return ["ok", spare === null ? "online" : `${counted(spare, "voter")} to spare`];
}

function drawNodes() {
  const column = (group) => {
    const [state, text] = healthOf(group);
    return html("th", {}, chooser(keyFor("group", group.name), group.name), html("small", { class: state }, text));
  };
  const weight = (node) => 2 * isTrouble(node.state) + node.cells.some((cell) => cell && cell.role !== "client");
  const rows = view.nodes.toSorted((a, b) => weight(b) - weight(a) || a.name.localeCompare(b.name, "en", { numeric: true }));
  patch(
    byId("nodes"),
    html("thead", {}, html("tr", {}, html("th", {}, "Node"), view.groups.map(column), html("th", {}, "May I stop it?"))),
    html("tbody", {}, rows.map(drawNode)),
  );
}

function drawNode(node) {
  const cell = (member) => {
    if (!member) return html("td", { class: "none" }, "–");
    const note = member.is_down ? "offline" : member.behind > 0 && `lag ${number(member.behind)}`;
    return html("td", { title: member.trouble ?? "" }, drawRole(node, member), note && html("small", {}, note));
  };
  return html(
    "tr",
    {},
    html(
      "th",
      {},
      chooser(keyFor("node", node.peer), node.name),
      isTrouble(node.state) && marked(node.state, node.state, node.state),
      isDown(node) && node.answered_at && html("small", { class: "below" }, lastAnswer(node.answered_at)),
    ),
    node.cells.map(cell),
    node.state === "gone" ? cell(null) : html("td", {}, mayStop(node)),
  );
}

function drawRole(node, { role, trouble }) {
  if (trouble || isDown(node)) return marked("fault", "fault", role);
  if (role === "leader") return marked("leader", "leader", role);
  return marked(role === "voter" ? "group plain" : "plain", "dot", role);
}

const mayStop = ({ needed_for }) =>
  needed_for.length ? [html("b", {}, "no"), html("small", {}, prose(needed_for.join("; ")))] : marked("ok plain", "yes", "yes");

// The service of `service.method`, or the group of `group.outbox`.
const ownerOf = (name) => name.slice(0, name.lastIndexOf("."));
const groupOfTopic = (topic) => keyFor("group", view.groups.find((group) => group.topic === topic)?.name ?? topic);

// For each table, the key of the item that a row's cells belong to.
const TABLES = {
  stored: ([topic]) => groupOfTopic(topic),
  readers: ([, topic]) => groupOfTopic(topic),
  outboxes: ([outbox]) => keyFor("group", ownerOf(outbox)),
  methods: ([method]) => keyFor("method", method),
};

const drawFigures = ({ cells: [, target, state, ...figures], worst }) =>
  [target, worst ? marked(worst, worst, state) : marked("ok plain", "yes", state), ...figures];
const drawHead = (headers) => html("thead", {}, html("tr", {}, headers.map((text) => html("th", {}, text))));
const drawRow = ([first, ...cells]) => html("tr", {}, html("th", {}, first), cells.map((cell) => html("td", {}, cell)));

function drawTable(id) {
  const { headers, rows, hidden } = view[id];
  const button = ({ cells }) => chooser(TABLES[id](cells), cells[0], JSON.stringify(cells.slice(0, 2)));
  const more = hidden > 0 && html("tr", {}, html("td", { colspan: headers.length }, prose(`… and ${hidden} more; \`mosaik status --all\` prints them`)));
  byId(id).closest("section").hidden = !rows.length;
  patch(byId(id), drawHead(headers), html("tbody", {}, rows.map((row) => drawRow([button(row), ...drawFigures(row)])), more));
}

function drawTimeline() {
  const item = ({ at, state, text }) =>
    html("li", { class: isTrouble(state) ? state : "" }, html("time", {}, clock(at)), icon(isTrouble(state) ? state : "dot"), html("p", {}, prose(text)));
  patch(byId("timeline"), view.events.map(item));
}

// The details of the selected item. Each `…Details` function returns a name and the parts, or nothing if the item is gone.

function drawDetails() {
  byId("details").hidden = !chosen;
  if (!chosen) return;
  const [kind, id] = JSON.parse(chosen);
  const details = { program: programDetails, node: nodeDetails, group: groupDetails, method: methodDetails }[kind] ?? hubDetails;
  const [name, ...parts] = details(id, kind) ?? [chosenName, html("p", {}, "It is no longer in the network.")];
  chosenName = name;
  patch(byId("subject"), html("small", {}, `${kind} `), html("span", {}, name));
  patch(byId("facts"), parts);
}

// Leaves out the facts without a value.
const facts = (values) =>
  html("dl", {}, Object.entries(values).map(([term, value]) => value && html("div", {}, html("dt", {}, term), html("dd", {}, value))));
const listing = (headers, rows) =>
  rows.length > 0 && html("div", { class: "table" }, html("table", {}, drawHead(headers), html("tbody", {}, rows.map(drawRow))));
const rowsOf = (id, isWanted) =>
  listing(view[id].headers, view[id].rows.filter((row) => isWanted(row.cells)).map((row) => [row.cells[0], ...drawFigures(row)]));
const problemsOf = (kind, name) => view.problems.filter(({ subject }) => subject.kind === kind && subject.name === name).map(drawProblem);
const drawState = (node) => marked(node.state, node.state, node.state);
const drawName = (node) => [html("span", {}, node.name), isDown(node) && drawState(node)];
const traffic = ({ rate, lag }) => (rate === null ? ["–", "–"] : [`${number(rate)}/s`, number(lag)]);
const verbOf = ({ verb }) => (verb === "works" ? "takes jobs from" : verb);

function duration(ms) {
  const [size, unit] = [[86400, "day"], [3600, "hour"], [60, "minute"]].find(([seconds]) => ms >= 2000 * seconds) ?? [1, "second"];
  return counted(Math.floor(ms / 1000 / size), unit);
}

function edgesOfChosen() {
  const index = chosenBox();
  const edges = view.flow.edges.filter((edge) => edge.from === index || edge.to === index);
  return edges.length > 0 && html("ul", {}, edges.map((edge) => html("li", {}, prose(describe(edge)))));
}

// The traffic of each node that has a handle for a topic, a service or a group.
function usersOf(kind, name) {
  const isWanted = (handle) => handle.kind === kind && handle.name === name && handle.verb !== "replicates";
  const rows = view.nodes.flatMap((node) =>
    (node.about?.handles ?? []).filter(isWanted).map((handle) => [drawName(node), `${verbOf(handle)} it`, ...traffic(handle)]),
  );
  return listing(["Node", "Role", "Rate", "Lag"], rows);
}

function nodeDetails(peer) {
  const node = nodeOf(peer);
  if (!node) return;
  const { program, software, zone, tags, uptime_ms, handles = [] } = node.about ?? {};
  const role = (handle) => {
    const member = handle.verb === "replicates" && node.cells[view.groups.findIndex((group) => group.name === handle.name)];
    return member ? drawRole(node, member) : `${verbOf(handle)} it`;
  };
  return [
    node.name,
    facts({
      State: drawState(node),
      "Last answer": isDown(node) && node.answered_at && clock(node.answered_at),
      Uptime: uptime_ms && duration(uptime_ms),
      Program: program,
      Software: software,
      Zone: zone,
      Tags: tags?.join(", "),
      "May I stop it?": node.state !== "gone" && mayStop(node),
      Id: peer,
    }),
    view.problems.filter((problem) => problem.nodes.includes(node.name)).map(drawProblem),
    listing(["Name", "Kind", "Role", "Rate", "Lag"], handles.map((handle) => [handle.name, handle.kind, role(handle), ...traffic(handle)])),
  ];
}

function programDetails() {
  const box = view.flow.boxes[chosenBox()];
  if (!box) return;
  if (box.nodes.length === 1) return [...nodeDetails(box.nodes[0].peer), edgesOfChosen()];
  const nodes = box.nodes.map(({ peer }) => nodeOf(peer));
  const row = (node) => [
    node.name,
    drawState(node),
    isDown(node) ? lastAnswer(node.answered_at) : duration(node.about.uptime_ms),
    node.about.software,
    node.state !== "gone" && mayStop(node),
  ];
  return [
    box.name,
    view.problems.filter((problem) => nodes.some((node) => problem.nodes.includes(node.name))).map(drawProblem),
    listing(["Node", "State", "Uptime", "Software", "May I stop it?"], nodes.map(row)),
    edgesOfChosen(),
  ];
}

function groupDetails(name) {
  const index = view.groups.findIndex((group) => group.name === name);
  // If all members are silent, only the flow knows the group.
  if (index < 0) return hubDetails(name, "group");
  const group = view.groups[index];
  const leader = nodeOf(group.leader);
  const members = view.nodes.filter((node) => node.cells[index] && node.cells[index].role !== "client");
  const row = (node) => {
    const member = node.cells[index];
    return [drawName(node), drawRole(node, member), number(member.behind), member.trouble && prose(member.trouble)];
  };
  // Each key of a keyed group has its own leader and voters.
  const raft = !group.keys && {
    Leader: leader ? drawName(leader) : "none",
    Term: number(group.term),
    Voters: group.voters.map((peer) => nodeOf(peer).name).sort().join(", "),
    "Committed entries": number(group.committed),
    Log: members.length > 0 && `${group.log} ${group.is_durable ? "on disk" : "in memory"}`,
    Snapshot: members.length > 0 && group.snapshot,
  };
  const [state, text] = healthOf(group);
  return [
    name,
    facts({ State: marked(state, state, text), Keys: number(group.keys?.all), ...raft }),
    problemsOf("group", name),
    listing(["Member", "Role", "Lag", ""], members.map(row)),
    ["stored", "readers", "outboxes"].map((id) => rowsOf(id, (cells) => TABLES[id](cells) === chosen)),
    usersOf("group", name),
    edgesOfChosen(),
  ];
}

function hubDetails(name, kind) {
  if (chosenBox() < 0) return;
  const methods = kind === "service" && rowsOf("methods", ([method]) => ownerOf(method) === name);
  return [name, problemsOf(kind, name), methods, usersOf(kind, name), edgesOfChosen()];
}

function methodDetails(name) {
  const servers = rowsOf("methods", ([method]) => method === name);
  if (!servers) return;
  const service = ownerOf(name);
  const heading = html("p", {}, "The traffic of all methods of ", html("b", {}, service), ":");
  return [name, problemsOf("service", service), servers, heading, usersOf("service", service)];
}

// The loop

// A server that repeats one picture for this long counts as gone.
const STALE_MS = 10_000;
let changedAt = 0;

function draw() {
  document.querySelector("main").hidden = !view;
  if (!view) return patch(byId("verdict"), html("span", { class: "pill" }, icon("dot"), "Looking for nodes…"));
  const restoreFocus = rememberFocus();
  for (const part of [drawHeader, drawProblems, drawFlow, drawMissing, drawNodes, drawTimeline, drawDetails]) part();
  Object.keys(TABLES).forEach(drawTable);
  restoreFocus();
}

// `patch` reuses elements by their position, so the focused element may stand for another item after an update.
function rememberFocus() {
  const { key, row } = document.activeElement.dataset;
  const section = document.activeElement.closest("section");
  return () => {
    if (!key) return;
    const items = [...section.querySelectorAll("[data-key]")].filter((item) => item.dataset.key === key);
    (items.find((item) => item.dataset.row === row) ?? items[0])?.focus({ preventScroll: true });
  };
}

async function refresh() {
  await load().then(draw, showGone).finally(() => setTimeout(refresh, INTERVAL_MS));
}

async function load() {
  const response = await fetch("view.json", { signal: AbortSignal.timeout(TIMEOUT_MS) });
  const next = await response.json();
  if (next?.at !== view?.at) changedAt = performance.now();
  view = next;
  nodesByPeer = new Map(view?.nodes.map((node) => [node.peer, node]));
  if (view && performance.now() - changedAt > STALE_MS) throw new Error("the picture is stale");
  byId("gone").hidden = true;
}

function showGone() {
  const age = view ? ` This picture is from ${clock(view.at)}.` : "";
  byId("gone").textContent = `The page's server does not answer with a new picture. Is “mosaik ui” still running?${age}`;
  byId("gone").hidden = false;
  document.title = "Not connected · mosaik";
  patch(byId("verdict"), html("span", { class: "pill" }, icon("dot"), "Not connected"));
}

// Selects an item, or clears the selection if the item has it already.
function choose(item) {
  chosen = item.dataset.key === chosen ? null : item.dataset.key;
  item.focus({ preventScroll: true });
  refocusChooser = rememberFocus();
  draw();
  byId("facts").scrollTop = 0;
  // The details may have opened on top of the item.
  item.scrollIntoView({ block: "nearest", inline: "nearest" });
}

function closeDetails() {
  if (!chosen) return;
  // The focus must not disappear with the details.
  if (byId("details").contains(document.activeElement)) refocusChooser();
  chosen = null;
  draw();
}

document.querySelector("main").addEventListener("click", ({ target }) => {
  const item = target.closest("[data-key]") ?? target.closest("tbody tr")?.querySelector("[data-key]");
  // Dragging over a row's text ends with a click too.
  const isCopying = !target.closest("[data-key]") && !getSelection().isCollapsed;
  if (item && !isCopying) choose(item);
  else if (!item && target.closest("#flow")) closeDetails();
});
// A box is no real button, so the browser does not turn these keys into clicks.
byId("flow").addEventListener("keydown", (event) => {
  if (!event.target.matches(".box") || (event.key !== "Enter" && event.key !== " ")) return;
  event.preventDefault();
  if (!event.repeat) choose(event.target);
});
addEventListener("keydown", (event) => event.key === "Escape" && closeDetails());
byId("close").addEventListener("click", closeDetails);
byId("problems").addEventListener("click", (event) => {
  if (!event.target.matches("button")) return;
  showsAllProblems = !showsAllProblems;
  drawProblems();
});
byId("zoom").addEventListener("click", () => {
  isFitted = !isFitted;
  drawFlow();
});
addEventListener("resize", () => view && drawFlow());

const LEGEND = { node: "program", topic: "topic", service: "service", group: "group", missing: "missing edge" };
patch(byId("legend"), Object.entries(LEGEND).map(([kind, text]) => html("span", { class: kind }, icon(kind), text)));
draw();
refresh();
