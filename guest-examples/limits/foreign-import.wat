;; Module that imports functions of another host: it must be rejected, and the error must name them.
(module
  (import "rocket" "launch" (func))
  (import "rocket" "land" (func))
  (func (export "_start")))
