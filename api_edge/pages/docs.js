// Shows the OpenAPI document that ?dialect= names. Only documents that this server lists can be chosen.
const dialects = await (await fetch("/openapi")).json();
const wanted = new URLSearchParams(location.search).get("dialect");
const chosen = dialects.find((dialect) => dialect.name === wanted) ?? dialects[0];

for (const dialect of dialects) {
  const link = document.createElement("a");
  link.href = `/docs?dialect=${dialect.name}`;
  link.textContent = dialect.title;
  if (dialect === chosen) link.setAttribute("aria-current", "page");
  document.querySelector("nav").append(link);
}

SwaggerUIBundle({
  url: chosen.url,
  dom_id: "#document",
  deepLinking: true,
  tryItOutEnabled: true,
  defaultModelsExpandDepth: 0,
  validatorUrl: null,
});
