// Refreshes parts of pages, prevents double submission and handles passkeys. Only passkeys require this script.
"use strict";

async function refresh(id, seconds) {
  const part = document.getElementById(id);
  const live = document.getElementById("live");
  const waitsForJob = "untilGone" in part.dataset;
  if (!document.hidden && (waitsForJob || ((!live || live.checked) && !part.contains(document.activeElement)))) {
    try {
      const answer = await fetch(location.href, { headers: { "x-refresh": document.body.dataset.refresh ?? "1" } });
      const page = new DOMParser().parseFromString(await answer.text(), "text/html");
      const fresh = page.getElementById(id);
      if (page.body.dataset.refresh) document.body.dataset.refresh = page.body.dataset.refresh;  // a new session has another
      if (!fresh && answer.ok) return location.assign(location.href.split("#")[0]);
      if (fresh && fresh.innerHTML !== part.innerHTML) part.replaceChildren(...fresh.childNodes);
      part.classList.toggle("stale", !fresh);
    } catch {
      part.classList.add("stale");
    }
  }
  setTimeout(refresh, seconds * 1000, id, seconds);
}

async function usePasskey(button) {
  const options = JSON.parse(button.dataset.options);
  const passwords = [...button.form.querySelectorAll("[type=password]")];
  if (!passwords.every((field) => field.reportValidity())) return;
  try {
    const credential = await (button.dataset.passkey === "create"
      ? navigator.credentials.create({ publicKey: PublicKeyCredential.parseCreationOptionsFromJSON(options) })
      : navigator.credentials.get({ publicKey: PublicKeyCredential.parseRequestOptionsFromJSON(options) }));
    button.form.elements.passkey.value = JSON.stringify(credential.toJSON());
    button.form.submit();
  } catch {
    const message = document.getElementById("problem") || document.createElement("p");
    Object.assign(message, { id: "problem", className: "message bad", role: "alert", textContent: button.dataset.failed });
    button.form.before(message);
  }
}

if (document.body.dataset.method === "GET") { // the response to a form cannot be fetched again
  for (const part of document.querySelectorAll("[data-live]")) {
    setTimeout(refresh, part.dataset.live * 1000, part.id, part.dataset.live);
  }
  document.querySelector("label.live")?.removeAttribute("hidden");
}
for (const button of document.querySelectorAll("[data-passkey]")) button.onclick = () => usePasskey(button);
for (const button of document.querySelectorAll("[data-select]")) {
  const boxes = [...button.form.querySelectorAll(`[name^="${button.dataset.select}"]`)];
  button.hidden = false;
  button.onclick = () => {
    const checked = !boxes.every((box) => box.checked);
    for (const box of boxes) box.checked = checked;
  };
}
addEventListener("submit", (event) => {
  if (event.target.method !== "post") return;
  if (event.target.ariaBusy) event.preventDefault();
  event.target.ariaBusy = "true";
});
addEventListener("pageshow", () => document.querySelectorAll("form").forEach((form) => (form.ariaBusy = null)));

document.querySelector("[data-print]")?.addEventListener("click", () => window.print());
