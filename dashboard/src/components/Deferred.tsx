// Spreads the rendering of a large page over several frames, so that input is never held up.

import { Component, type ComponentChildren } from "preact";

/** The parts that wait for a frame, oldest first. */
const waiting = new Set<Deferred>();
let isScheduled = false;

function schedule(): void {
  if (isScheduled || waiting.size === 0) return;
  isScheduled = true;
  requestAnimationFrame(() => {
    isScheduled = false;
    const [next] = waiting;
    next?.show();
    schedule();
  });
}

/** Renders its latest children in a frame of their own. */
export class Deferred extends Component<{ children: ComponentChildren }> {
  private shown: ComponentChildren;

  show(): void {
    waiting.delete(this);
    this.shown = this.props.children;
    this.forceUpdate();
  }

  componentDidMount(): void {
    waiting.add(this);
    schedule();
  }

  shouldComponentUpdate({ children }: { children: ComponentChildren }): boolean {
    if (children !== this.shown) waiting.add(this);
    schedule();
    return false;
  }

  componentWillUnmount(): void {
    waiting.delete(this);
  }

  render() {
    return this.shown;
  }
}
