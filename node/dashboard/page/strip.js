//! Part of a canvas whose small cells are written as single pixels: recording as many rectangles takes a
//! canvas several times as long.
//!
//! Coordinates are those of the page; the strip converts them to the canvas's own pixels.

const OPAQUE = 255;

export class Strip {
  /** @param {CanvasRenderingContext2D} context */
  constructor(context) {
    this.context = context;
    /** @type {ImageData | undefined} */
    this.image = undefined;
    this.pixels = new Uint32Array();
    this.scale = 1;
    this.left = 0;
    this.top = 0;
    this.width = 0;
    this.height = 0;
    /**
     * Pixels of each colour, as this machine orders their bytes.
     * @type {Map<string, number>}
     */
    this.inks = new Map();
  }

  /**
   * Begins a transparent strip.
   * @param {{ left: number, top: number, right: number, bottom: number }} edges
   * @param {number} scale pixels of the canvas for each of the page
   */
  begin(edges, scale) {
    this.scale = scale;
    this.left = Math.max(0, Math.round(edges.left * scale));
    this.top = Math.round(edges.top * scale);
    this.width = Math.max(1, Math.round(edges.right * scale) - this.left);
    this.height = Math.max(1, Math.round(edges.bottom * scale) - this.top);
    if (!this.image || this.image.width < this.width || this.image.height < this.height) {
      const { width = 0, height = 0 } = this.image ?? {};
      this.image = this.context.createImageData(Math.max(width, this.width), Math.max(height, this.height));
      this.pixels = new Uint32Array(this.image.data.buffer);
    } else {
      this.pixels.fill(0, 0, this.image.width * this.height);
    }
  }

  /**
   * Fills a square. It keeps at least one pixel, and never takes one that it covers only in part.
   * @param {number} x
   * @param {number} y
   * @param {number} side
   * @param {string} color as `rgb(R G B)`
   */
  fill(x, y, side, color) {
    const stride = this.image?.width ?? 0;
    const ink = this.ink(color);
    const left = Math.round(x * this.scale) - this.left;
    const top = Math.round(y * this.scale) - this.top;
    const right = Math.min(this.width, Math.max(left + 1, Math.floor((x + side) * this.scale) - this.left));
    const bottom = Math.min(this.height, Math.max(top + 1, Math.floor((y + side) * this.scale) - this.top));
    for (let row = top * stride; row < bottom * stride; row += stride) {
      for (let at = row + left; at < row + right; at += 1) {
        this.pixels[at] = ink;
      }
    }
  }

  /** Replaces this part of the canvas. */
  put() {
    if (this.image) {
      this.context.putImageData(this.image, this.left, this.top, 0, 0, this.width, this.height);
    }
  }

  /** @param {string} color */
  ink(color) {
    let ink = this.inks.get(color);
    if (ink === undefined) {
      const parts = (color.match(/\d+/g) ?? []).slice(0, 3).map(Number);
      ink = new Uint32Array(Uint8Array.of(...parts, OPAQUE).buffer)[0] ?? 0;
      this.inks.set(color, ink);
    }
    return ink;
  }
}
