// Lays out a directed graph in columns, from callers on the left to callees on the right.

export const NODE_WIDTH = 188;
export const NODE_HEIGHT = 46;
const COLUMN_GAP = 48;
const ROW_GAP = 12;
/** The height that an arrow takes in a column that it crosses. */
const LANE_HEIGHT = 4;
/** Arrows that point left start and end this much lower, so that they do not cover others. */
const RETURN_OFFSET = 12;

export interface Arrow {
  from: string;
  to: string;
}

interface Slot {
  column: number;
  height: number;
  y: number; /** The connected slots in the previous column. */
  before: Slot[];
}

export interface Layout {
  width: number;
  height: number; /** The top left corner of each node. */
  nodes: Map<
    string,
    { x: number; y: number }
  >; /** The SVG path of each arrow, in the given order. */
  paths: string[];
}

/** Puts each node to the right of its callers, except those that close a cycle. */
function assignColumns(arrows: Arrow[]): Map<string, number> {
  const callees = (node: string) =>
    arrows
      .filter(({ from }) => from === node)
      .map(({ to }) => to)
      .sort();
  const isCalled = (node: string) => Number(arrows.some(({ to }) => to === node));
  const seen = new Set<string>();
  // Reverse postorder: callers come before their callees.
  const order: string[] = [];
  const visit = (node: string) => {
    if (seen.has(node)) return;
    seen.add(node);
    callees(node).forEach(visit);
    order.unshift(node);
  };
  arrows
    .map(({ from }) => from)
    .sort()
    .sort((a, b) => isCalled(a) - isCalled(b))
    .forEach(visit);
  const columns = new Map<string, number>();
  for (const node of order) {
    const callers = arrows
      .filter(({ to }) => to === node)
      .map(({ from }) => columns.get(from) ?? -1);
    columns.set(node, Math.max(-1, ...callers) + 1);
  }
  return columns;
}

/** Orders each column by the positions of its callers, centres it, and returns the height. */
function stack(columns: Slot[][]): number {
  const heightOf = (slots: Slot[]) => slots.reduce((sum, slot) => sum + slot.height + ROW_GAP, 0);
  const height = Math.max(0, ...columns.map(heightOf));
  const pull = ({ before }: Slot) =>
    before.reduce((sum, slot) => sum + slot.y, 0) / (before.length || 1);
  for (const slots of columns) {
    let top = (height - heightOf(slots) + ROW_GAP) / 2;
    for (const slot of slots.sort((a, b) => pull(a) - pull(b))) {
      slot.y = top + slot.height / 2;
      top += slot.height + ROW_GAP;
    }
  }
  return height;
}

const left = (slot: Slot) => slot.column * (NODE_WIDTH + COLUMN_GAP);

function pathThrough(slots: Slot[]): string {
  const pointsLeft = (slots[0]?.column ?? 0) > (slots[1]?.column ?? 0);
  const y = (slot: Slot) =>
    slot.y + (pointsLeft && slot.height === NODE_HEIGHT ? RETURN_OFFSET : 0);
  return slots
    .map((slot, index) => {
      const [previous, next] = [slots[index - 1], slots[index + 1]];
      const side = (other: Slot) => left(slot) + (other.column > slot.column ? NODE_WIDTH : 0);
      if (!previous) return next ? `M${side(next)} ${y(slot)}` : "";
      const middle = (left(slot) + left(previous) + NODE_WIDTH) / 2;
      const curve = `C${middle} ${y(previous)} ${middle} ${y(slot)} ${side(previous)} ${y(slot)}`;
      return next ? `${curve}H${side(next)}` : curve;
    })
    .join("");
}

/** No arrow may lead from a node to itself. */
export function layOut(arrows: Arrow[]): Layout {
  const columns: Slot[][] = [];
  const addSlot = (column: number, height: number) => {
    const slot: Slot = { column, height, y: 0, before: [] };
    (columns[column] ??= []).push(slot);
    return slot;
  };
  const slots = new Map(
    [...assignColumns(arrows)].map(([node, column]) => [node, addSlot(column, NODE_HEIGHT)]),
  );
  const routes = arrows.map(({ from, to }) => {
    const [start, end] = [slots.get(from), slots.get(to)];
    if (!start || !end) return [];
    const [first, last] = start.column < end.column ? [start, end] : [end, start];
    const lanes = Array.from({ length: last.column - first.column - 1 }, (_, index) =>
      addSlot(first.column + index + 1, LANE_HEIGHT),
    );
    const route = [first, ...lanes, last];
    route.forEach((slot, index) => route[index + 1]?.before.push(slot));
    return first === start ? route : route.reverse();
  });
  const height = stack(columns);
  return {
    width: columns.length * (NODE_WIDTH + COLUMN_GAP) - COLUMN_GAP,
    height,
    nodes: new Map(
      [...slots].map(([node, slot]) => [node, { x: left(slot), y: slot.y - NODE_HEIGHT / 2 }]),
    ),
    paths: routes.map(pathThrough),
  };
}
