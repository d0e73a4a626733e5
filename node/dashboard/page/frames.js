//! Frames of a byte stream: a header of 8 bytes (kind, three zeros, length), then the content. The
//! picture and the logs of tasks have this form; they differ in the byte order of the length.

export const RESET = 1;
export const NAMES = 2;
export const TASKS = 3;
export const DONE = 4;

const HEADER = 8;
const FIRST_CAPACITY = 1 << 16;

/** Splits chunks of any size into frames. */
export class FrameReader {
  /**
   * @param {(kind: number, content: Uint8Array) => void} receive
   *   gets each frame; its content is valid during the call only
   * @param {boolean} isLittleEndian
   */
  constructor(receive, isLittleEndian) {
    this.receive = receive;
    this.isLittleEndian = isLittleEndian;
    this.buffer = new Uint8Array(FIRST_CAPACITY);
    this.length = 0;
  }

  /** @param {Uint8Array} chunk */
  push(chunk) {
    this.reserve(this.length + chunk.length);
    this.buffer.set(chunk, this.length);
    this.length += chunk.length;
    const view = new DataView(this.buffer.buffer);
    let at = 0;
    while (at + HEADER <= this.length) {
      const end = at + HEADER + view.getUint32(at + 4, this.isLittleEndian);
      if (end > this.length) {
        break;
      }
      this.receive(this.buffer[at] ?? 0, this.buffer.subarray(at + HEADER, end));
      at = end;
    }
    this.buffer.copyWithin(0, at, this.length);
    this.length -= at;
  }

  /** @param {number} length */
  reserve(length) {
    if (length <= this.buffer.length) {
      return;
    }
    const larger = new Uint8Array(Math.max(length, this.buffer.length * 2));
    larger.set(this.buffer.subarray(0, this.length));
    this.buffer = larger;
  }
}
