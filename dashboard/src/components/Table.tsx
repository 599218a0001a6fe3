// A table that can be sorted, and that shows long lists in parts.

import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { count } from "../format";
import { Empty } from "./layout";

const MORE_ROWS = 100;

export interface Column<Row> {
  title: string;
  cell: (row: Row) => ComponentChildren;
  /** Makes the column sortable. */
  order?: (row: Row) => number | string;
  kind?: "number" | "long";
}

interface Props<Row> {
  label: string;
  columns: Column<Row>[];
  rows: Row[];
  rowKey: (row: Row) => string | number;
  empty: string;
  limit?: number;
}

interface Sort {
  title: string;
  direction: "ascending" | "descending";
}

function sorted<Row>(rows: Row[], columns: Column<Row>[], sort?: Sort): Row[] {
  const order = columns.find((column) => column.title === sort?.title)?.order;
  if (!order) return rows;
  const sign = sort?.direction === "ascending" ? 1 : -1;
  return rows.toSorted(
    (a, b) => sign * (Number(order(a) > order(b)) - Number(order(a) < order(b))),
  );
}

export function Table<Row>({ label, columns, rows, rowKey, empty, limit = 25 }: Props<Row>) {
  const [sort, setSort] = useState<Sort>();
  const [shown, setShown] = useState(limit);
  if (rows.length === 0) return <Empty>{empty}</Empty>;
  const sortBy = ({ title, kind }: Column<Row>) => {
    const descending = sort?.title === title ? sort.direction === "ascending" : kind === "number";
    setSort({ title, direction: descending ? "descending" : "ascending" });
  };
  return (
    <>
      <div class="scroll" role="group" aria-label={label} tabIndex={0}>
        <table aria-label={label}>
          <thead>
            <tr>
              {columns.map((column) => (
                <th
                  key={column.title}
                  scope="col"
                  class={column.kind}
                  aria-sort={sort?.title === column.title ? sort.direction : undefined}
                >
                  {column.order ? (
                    <button onClick={() => sortBy(column)}>{column.title}</button>
                  ) : (
                    column.title
                  )}
                </th>
              ))}
            </tr>
          </thead>
          <tbody>
            {sorted(rows, columns, sort)
              .slice(0, shown)
              .map((row) => (
                <tr key={rowKey(row)}>
                  {columns.map((column) => (
                    <td key={column.title} class={column.kind}>
                      {column.cell(row)}
                    </td>
                  ))}
                </tr>
              ))}
          </tbody>
        </table>
      </div>
      {rows.length > shown && (
        <button class="more" onClick={() => setShown(shown + MORE_ROWS)}>
          Show more ({count(rows.length - shown)} left)
        </button>
      )}
    </>
  );
}

export function textColumn<Row>(title: string, text: (row: Row) => string): Column<Row> {
  return { title, cell: text, order: text };
}

export function numberColumn<Row>(
  title: string,
  value: (row: Row) => number | null | undefined,
  format: (value: number | null | undefined) => ComponentChildren = count,
): Column<Row> {
  return {
    title,
    kind: "number",
    cell: (row) => format(value(row)),
    order: (row) => value(row) ?? -1,
  };
}
