// Adds comfort to pages that work without it: local times, live parts, long searches, dragging over the timeline, countdowns and copying.

const REFRESH_MS = 2000;
/** After this time without a response, the page says that it is outdated. */
const LATE_MS = 10000;
/** A shorter move of the pointer is a click. */
const DRAG_PIXELS = 4;

/** Whether a button of the pointer is down. Parts are not replaced meanwhile, or the click would be lost. */
let isPressed = false;

/** Tells the node the zone of the browser, and loads the page again if it has another one. */
function setZone() {
  const zone = Intl.DateTimeFormat().resolvedOptions().timeZone;
  const cookie = `chronos-zone=${zone}`;
  const isSet = () => document.cookie.split("; ").includes(cookie);
  if (isSet()) return;
  document.cookie = `${cookie}; Max-Age=31536000; SameSite=Lax`;
  if (isSet() && zone !== document.documentElement.dataset.zone) location.reload();
}

/** @param {Element} part */
function isInUse(part) {
  const selection = getSelection();
  const isSelected = selection !== null && !selection.isCollapsed && selection.containsNode(part, true);
  return isPressed || isSelected || part.querySelector(":focus-visible, input:checked") !== null;
}

/** Replaces the live parts that have changed. */
async function refresh() {
  const late = setTimeout(() => document.getElementById("offline")?.removeAttribute("hidden"), LATE_MS);
  const response = await fetch(location.href, { headers: { "chronos-refresh": "1" } }).catch(() => null);
  const text = await response?.text().catch(() => null);
  clearTimeout(late);
  document.getElementById("offline")?.toggleAttribute("hidden", Boolean(response?.ok && text));
  // The login has ended, or the subject of the page is gone.
  if (response?.status === 401 || response?.status === 404) location.reload();
  if (!response?.ok || !text) return;
  const fresh = new DOMParser().parseFromString(text, "text/html");
  // These parts are costly, so the node makes them only for the first request.
  for (const kept of document.querySelectorAll("[data-once]")) fresh.getElementById(kept.id)?.replaceWith(kept.cloneNode(true));
  for (const part of document.querySelectorAll("[data-live]")) {
    const next = fresh.getElementById(part.id);
    if (isInUse(part) || next?.isEqualNode(part)) continue;
    const scrolled = [...part.querySelectorAll(".scroll, pre")].map((box) => ({ left: box.scrollLeft, top: box.scrollTop }));
    if (next) part.replaceWith(next);
    else part.remove();
    next?.querySelectorAll(".scroll, pre").forEach((box, index) => box.scrollTo(scrolled[index]));
  }
  countDown();
}

/** @param {HTMLElement} toggle */
async function stayLive(toggle) {
  const isOn = () => toggle.getAttribute("aria-pressed") === "true";
  toggle.hidden = false;
  toggle.setAttribute("aria-pressed", sessionStorage.getItem("live") ?? "true");
  toggle.addEventListener("click", () => {
    toggle.setAttribute("aria-pressed", String(!isOn()));
    sessionStorage.setItem("live", String(isOn()));
  });
  for (let took = 0; ; ) {
    // A page that is slow to make is asked for less often.
    await new Promise((resolve) => setTimeout(resolve, Math.max(REFRESH_MS, 5 * took)));
    const began = performance.now();
    if (isOn() && !document.hidden) await refresh();
    took = Math.min(performance.now() - began, 2000);
  }
}

/** Takes the steps of a search until it ends, or the user stops it or chooses a row. */
async function continueSearch() {
  const stopped = new AbortController();
  addEventListener("change", (event) => event.target instanceof Element && event.target.closest("#records") && stopped.abort());
  for (let link; (link = document.querySelector("[data-continue]")) instanceof HTMLAnchorElement; ) {
    const card = link.closest("section");
    const stop = document.querySelector("[data-stop]");
    stop?.addEventListener("click", () => stopped.abort());
    stop?.removeAttribute("hidden");
    link.hidden = true;
    const text = await fetch(link.href, { signal: stopped.signal }).then((response) => response.text()).catch(() => "");
    const next = new DOMParser().parseFromString(text, "text/html").getElementById(card?.id ?? "");
    stop?.remove();
    link.hidden = false;
    if (!next) return;
    card?.replaceWith(next);
  }
}

/** Shows the time that is left. The node has computed it, so the clock of the browser does not matter. */
function countDown() {
  for (const timer of document.querySelectorAll("[data-left]")) {
    if (!(timer instanceof HTMLElement)) continue;
    timer.dataset.end ??= String(performance.now() + Number(timer.dataset.left));
    const left = Math.ceil((Number(timer.dataset.end) - performance.now()) / 1000);
    const days = Math.floor(left / 86400);
    const clock = [(left / 3600) % 24, (left / 60) % 60, left % 60].map((part) => String(Math.floor(part)).padStart(2, "0"));
    timer.textContent = left <= 0 ? "now" : `${days > 0 ? `${days}d ` : ""}${clock.join(":")}`;
  }
}

/**
 * Selects the bars between the place where the pointer goes down and the place where it goes up.
 * @param {SVGSVGElement} chart
 * @param {PointerEvent} down
 */
function drag(chart, down) {
  const [start, width, bars] = [Number(chart.dataset.start), Number(chart.dataset.width), Number(chart.dataset.bars)];
  const box = chart.getBoundingClientRect();
  /** @param {PointerEvent} event */
  const barAt = (event) => Math.max(0, Math.min(bars - 1, Math.floor(((event.clientX - box.left) / box.width) * bars)));
  const ended = new AbortController();
  const untilEnd = { signal: ended.signal };
  /** @type {[number, number] | null} */
  let range = null;
  addEventListener("pointermove", (event) => {
    if (range === null && Math.abs(event.clientX - down.clientX) < DRAG_PIXELS) return;
    // With the capture, the bar under the pointer gets no click.
    chart.setPointerCapture(event.pointerId);
    range = [Math.min(barAt(down), barAt(event)), Math.max(barAt(down), barAt(event)) + 1];
    const selection = chart.querySelector(".selection");
    selection?.setAttribute("x", `${(range[0] / bars) * 100}%`);
    selection?.setAttribute("width", `${((range[1] - range[0]) / bars) * 100}%`);
  }, untilEnd);
  addEventListener("pointercancel", () => ended.abort(), untilEnd);
  addEventListener("pointerup", () => {
    ended.abort();
    if (range === null) return;
    const list = new URL(chart.dataset.list ?? "", location.href);
    list.search += `${list.search ? "&" : ""}from=${start + range[0] * width}&to=${start + range[1] * width}`;
    location.assign(list);
  }, untilEnd);
}

/** @param {HTMLElement} button */
function offerCopy(button) {
  // Browsers have the clipboard only with HTTPS and on localhost.
  button.hidden = !isSecureContext;
  button.addEventListener("click", async () => {
    await navigator.clipboard.writeText(button.previousElementSibling?.textContent ?? "");
    button.textContent = "Copied";
  });
}

/** @param {Event} event */
const chartOf = (event) => (event.target instanceof Element ? event.target.closest("svg[data-bars]") : null);

addEventListener("pointerdown", (event) => {
  isPressed = true;
  const chart = chartOf(event);
  if (chart instanceof SVGSVGElement && event.button === 0) drag(chart, event);
});
for (const end of ["pointerup", "pointercancel", "contextmenu", "blur"]) addEventListener(end, () => (isPressed = false));
// A browser would drag the link of a bar.
addEventListener("dragstart", (event) => chartOf(event) && event.preventDefault());
for (const button of document.querySelectorAll("[data-copy]")) if (button instanceof HTMLElement) offerCopy(button);
// Back then opens the form of a review, and does not ask to send it again.
if (document.querySelector("form.action")) history.replaceState(null, "", location.href);
setZone();
countDown();
if (document.querySelector("[data-left]")) setInterval(countDown, 250);
const toggle = document.getElementById("live");
if (toggle) void stayLive(toggle);
else void continueSearch();
