//! Sets the stored theme before the first paint: a plain script, because modules run after it.

document.documentElement.dataset.theme = localStorage.getItem("theme") ?? "";
