/** Branches differ in colour and in shape, so that the view can be read without colours too. */

const NAMES = ["main", "branch-1", "branch-2", "branch-3", "branch-4", "branch-5", "branch-6"];
/** Corners of each shape, and the angle of the first; 0 is a circle. */
const SHAPES = [
  [0, 0],
  [4, Math.PI / 4],
  [3, -Math.PI / 2],
  [4, 0],
  [6, 0],
  [3, Math.PI / 2],
  [5, -Math.PI / 2],
];
/** Corners reach further out, so that all shapes look equally large. */
const REACH = { 0: 1, 3: 1.35, 4: 1.22, 5: 1.14, 6: 1.1 };

/** The colours of the style sheet, for drawing on a canvas. */
export function colours() {
  const style = getComputedStyle(document.body);
  const probe = document.createElement("span");
  document.body.append(probe);
  const read = (name) => {
    probe.style.color = `var(--${name})`;
    return getComputedStyle(probe).color;
  };
  const found = {
    branches: NAMES.map(read),
    surface: read("surface"),
    text: read("text"),
    quiet: read("quiet"),
    line: read("wire"),
    bad: read("bad"),
    accent: read("accent"),
    payment: read("payment"),
    font: style.fontFamily,
    /** How much larger than on a desktop everything is. */
    scale: parseFloat(style.fontSize) / 15,
  };
  probe.remove();
  return found;
}

/** The index of a lane in the lists of colours and shapes. */
export function markOf(lane) {
  return lane < 0 ? NAMES.length - 1 : lane % NAMES.length;
}

/** Add the shape of a lane to the path of a canvas. */
export function trace(context, lane, x, y, radius) {
  const [corners, first] = SHAPES[markOf(lane)];
  context.beginPath();
  if (!corners) {
    context.arc(x, y, radius, 0, 2 * Math.PI);
    return;
  }
  const reach = radius * REACH[corners];
  for (let corner = 0; corner < corners; corner += 1) {
    const angle = first + (2 * Math.PI * corner) / corners;
    context.lineTo(x + reach * Math.cos(angle), y + reach * Math.sin(angle));
  }
  context.closePath();
}

/** Fit a canvas to its size on the screen; returns its context and its size in CSS pixels. */
export function fit(canvas) {
  const { clientWidth: width, clientHeight: height } = canvas;
  const scale = Math.min(2, devicePixelRatio || 1);
  const context = canvas.getContext("2d");
  if (canvas.width !== Math.round(width * scale) || canvas.height !== Math.round(height * scale)) {
    canvas.width = Math.round(width * scale);
    canvas.height = Math.round(height * scale);
  }
  context.setTransform(scale, 0, 0, scale, 0, 0);
  return { context, width, height };
}
