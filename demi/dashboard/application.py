"""The pages of the dashboard, with one function for each URL.

Each function runs in a thread of its own, so reading a long trace delays no other page.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from functools import lru_cache
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

import msgspec
from jinja2 import Environment, PackageLoader, StrictUndefined
from starlette.applications import Starlette
from starlette.concurrency import run_in_threadpool
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import HTMLResponse, RedirectResponse, Response, StreamingResponse
from starlette.routing import Route

from demi.core.clusters.guarantees import SHARED_CAUSES
from demi.core.errors import DemiError, StoreError, TraceError, UsageError
from demi.core.formatting import plural
from demi.dashboard.forms import Form, is_edited, read_form, read_text
from demi.dashboard.hunts import Hunts, SearchMonitor
from demi.dashboard.what_if import PREFIX, KeptRun, WhatIfRunner
from demi.engine.headlines import Headlines
from demi.engine.loading.references import find_finding_of, finding_target_options
from demi.engine.loading.sources import read_source
from demi.export import html
from demi.export.diagram_svg import write_small
from demi.export.steps import Source
from demi.render.explanation import Explanation
from demi.render.headline import describe_no_choice, is_minimized
from demi.store import findings as table
from demi.store.database import (
    Store,
    campaign,
    campaigns,
    exists,
    list_findings_of,
    map_current_numbers,
    open_store,
)
from demi.store.guarantees import list_tables
from demi.trace.codec import load, trace_files
from demi.trace.masking import mask_trace

PAGE_ROWS = 50  # findings on one page
SEEN_MAX = 100  # sightings and hunts that are listed
LISTED_MAX = 2_000_000  # bytes of the largest trace that is read for the list
POLL_SECONDS = 1.0  # between two checks for changes
SANDBOX = (  # a run may be saved as a picture
    "sandbox allow-scripts allow-downloads; default-src 'none'; img-src data:;"
    " style-src 'unsafe-inline'; script-src 'unsafe-inline'"
)
FOREVER = {"cache-control": "private, max-age=31536000, immutable"}  # what is named by its digest
DIGITS_MAX = 18  # of a number that SQLite can hold
NEWS_MAX = 1000  # new findings that are counted
LISTS = {
    "findings": ("findings", "/"),
    "searches": ("searches", "/hunts"),
    "hunts": ("searches", "/hunts"),
    "traces": ("traces", "/traces"),
}
"""By the first part of an address, the name and the address of its list."""
STATUS = {UsageError: 404, TraceError: 404, StoreError: 503}


@dataclass
class Site:
    """The project that is served.

    root: the project's directory.
    store: the directory of the findings database.
    traces: the directory of the traces.
    closing: tells whether the server is shutting down.
    """

    root: Path
    store: Path
    traces: Path
    hunts: Hunts
    watched: SearchMonitor
    asker: WhatIfRunner
    token: str = ""
    closing: Callable[[], bool] = lambda: False
    pages: Environment = field(init=False)

    def __post_init__(self) -> None:
        """Set up the template environment, with automatic escaping."""
        loader = PackageLoader("demi.dashboard", "pages")
        self.pages = Environment(loader=loader, autoescape=True, undefined=StrictUndefined)
        self.pages.globals["shared_causes"] = SHARED_CAUSES
        self.pages.filters["plural"] = plural
        self.pages.filters["day"] = lambda timestamp: time.strftime(
            "%Y-%m-%d %H:%M UTC", time.gmtime(timestamp)
        )

    @contextmanager
    def findings(self) -> Iterator[Store]:
        """Open the findings database, and create it if necessary."""
        with open_store(self.store) as store:
            yield store

    def page(self, name: str, **values: object) -> HTMLResponse:
        """Render a template, which escapes every value."""
        text = self.pages.get_template(f"{name}.html").render(project=self.root.name, **values)
        return HTMLResponse(text)

    def run(self, name: str) -> KeptRun:
        """Return the run with a finding's number, an experiment's name or a trace's name."""
        if name.isascii() and name.isdigit():
            with self.findings() as store:
                stored = find_current(store, name)
            return KeptRun(stored.trace, f"finding {stored.id}", self.find_target(stored))
        if name.startswith(PREFIX) and "." not in name:
            return self.asker.find(name)
        file = self.traces / name
        is_trace = name.endswith((".jsonl", ".jsonl.gz")) and "\0" not in name
        if is_trace and file.resolve().is_relative_to(self.traces.resolve()):
            return KeptRun(file, name, "")
        raise UsageError(
            f"there is no run {name!r}", remedy="give the number of a finding, or a trace file"
        )

    def find_target(self, finding: table.Finding) -> str:
        """Return the value of `--target` for a finding, or "" if it needs none."""
        return "".join(finding_target_options(finding, self.store.parent, self.root)[1:])


def read_number(text: str) -> int:
    """Return the number in an address or a field, or 0, which nothing has, for any other text."""
    return int(text) if text.isascii() and text.isdigit() and len(text) <= DIGITS_MAX else 0


def find_current(store: Store, name: str) -> table.Finding:
    """Return the finding with a number, or the one into which that was merged. Raise UsageError."""
    number = read_number(name)
    if current := map_current_numbers(store).get(number):
        return table.finding(store, current)
    ((highest,),) = store.rows(
        "SELECT COALESCE(MAX(seq), 0) FROM sqlite_sequence WHERE name = 'findings'"
    )
    what = f"there is no finding {name}"
    if 0 < number <= highest:
        what = f"finding {number} no longer exists: it was forgotten, or has turned out to be another one"
    raise UsageError(what, remedy="choose one in the list of findings")


Page = Callable[[Site, Request], Response]
Change = Callable[[Site, Request, Form], Response]


def create(site: Site) -> Starlette:
    """Build the web application."""

    def as_get(handler: Page) -> Callable[[Request], Response]:
        """Adapt a page function to a GET endpoint."""
        return lambda request: handler(site, request)

    def as_post(handler: Change) -> Callable[[Request], Awaitable[Response]]:
        """Adapt a form handler to a POST endpoint."""

        async def handle(request: Request) -> Response:
            """Parse the posted form, and run the handler in a thread."""
            fields = await read_form(request)
            return await run_in_threadpool(handler, site, request, fields)

        return handle

    async def stream_news(request: Request) -> Response:
        """Respond with the stream of server-sent status updates."""
        return StreamingResponse(news(site, request), media_type="text/event-stream")

    routes = [
        *(Route(path, as_get(handler)) for path, handler in PAGES.items()),
        *(Route(path, as_post(handler), methods=["POST"]) for path, handler in CHANGES.items()),
        Route("/news", stream_news),
    ]
    handlers: Any = {
        DemiError: lambda request, error: error_page(site, request, error),
        HTTPException: lambda request, error: error_page(site, request, _describe_no_page(request)),
    }
    return Starlette(routes=routes, exception_handlers=handlers)


def _describe_no_page(request: Request) -> UsageError:
    return UsageError(f"there is no page {request.scope['path']}")


def error_page(site: Site, request: Request, error: DemiError) -> Response:
    """Return the page for an error, with a link to the list that its address belongs to."""
    section = request.scope["path"].split("/")[1]
    way_back = LISTS.get(section, LISTS["findings"])
    page = site.page("error", title="Not possible", error=error, way_back=way_back)
    page.status_code = STATUS.get(type(error), 400)
    return page


def redirect_to(path: str) -> Response:
    """Redirect to the page that shows the result of a change."""
    return RedirectResponse(path, 303)


# ---- findings


def findings(site: Site, request: Request) -> Response:
    """List the findings, the newest first."""
    query = request.query_params
    words = query.get("words", "").strip()
    page = read_number(query.get("page", "1"))
    with site.findings() as store:
        headlines = Headlines(store)
        target = query.get("target", "")
        wanted = table.FindingFilter(target, query.get("state", ""), words, headlines.search(words))
        counts = table.counts(store, wanted)
        total = counts.get(wanted.state, 0) if wanted.state else sum(counts.values())
        pages = -(-total // PAGE_ROWS)
        page = max(1, min(page, pages))
        found = table.select_findings(store, wanted, PAGE_ROWS, PAGE_ROWS * (page - 1))
        names = table.targets(store)

    def address(**changed: object) -> str:
        """Return the URL of the findings list with some filter parameters changed."""
        chosen = {"target": wanted.target, "state": wanted.state, "words": wanted.words, **changed}
        return "/?" + urlencode({name: value for name, value in chosen.items() if value})

    return site.page(
        "findings",
        title="Findings",
        found=found,
        headlines=headlines,
        counts=counts,
        targets=names,
        wanted=wanted,
        page=page,
        pages=pages,
        total=total,
        address=address,
    )


def finding(site: Site, request: Request) -> Response:
    """Show one finding with its trace, comments and history."""
    name = request.path_params["number"]
    with site.findings() as store:
        stored = find_current(store, name)
        number = stored.id
        if number != read_number(name):
            # The fragment replaces one that names a step of the other run.
            return redirect_to(f"/findings/{number}?merged={read_number(name)}#content")
        seen = table.sightings(store, stored, SEEN_MAX)
        notes = table.notes(store, number)
    source = load_source(site, str(number))
    merged = read_number(request.query_params.get("merged", ""))
    return site.page(
        "finding",
        title=f"Finding {number}",
        one=stored,
        merged=merged if merged in stored.members else 0,
        is_minimized=is_minimized(source.trace),
        rows=source.guarantees,
        seen=seen,
        notes=notes,
        link=stored.link if stored.link.startswith(("https://", "http://")) else "",
    )


def annotate(site: Site, request: Request, given: Form) -> Response:
    """Store a new note, and a finding's mark and link if they were edited.

    They share a form, so that none is discarded.
    """
    text = read_text(given, "text", "note")
    link = read_text(given, "link", "link") if is_edited(given, "link") else None
    known = given.get("known") == "yes" if is_edited(given, "known") else None
    with site.findings() as store:
        number = find_current(store, request.path_params["number"]).id
        table.mark(store, number, known, link)
        if text:
            table.add_note(store, number, text, int(time.time()))
    return redirect_to(f"/findings/{number}#notes-head")


def thumbnail(site: Site, request: Request) -> Response:
    """Return the thumbnail of a stored trace. Its name is a digest, so it can be cached for ever."""
    name = request.path_params["name"]
    if not name.isalnum():
        raise _describe_no_page(request)
    trace = load(site.store / table.TRACES / f"{name}.jsonl")
    return Response(write_small(mask_trace(trace)), media_type="image/svg+xml", headers=FOREVER)


# ---- runs


def traces(site: Site, request: Request) -> Response:
    """List the trace files of the project, also those in subfolders."""
    files = []
    for folder, subfolders, _ in site.traces.walk():
        subfolders[:] = [name for name in subfolders if not name.startswith(".")]
        with suppress(UsageError):  # It has no trace.
            files += trace_files(".", folder)
    listed = []
    for file in files:
        with suppress(OSError):  # it has just gone
            stat = file.stat()
            name = str(file.relative_to(site.traces))
            listed.append(
                (name, int(stat.st_mtime), *_summarize_file(file, stat.st_mtime_ns, stat.st_size))
            )
    listed.sort(key=lambda row: (-(row[1] // 60), row[0]))  # The list shows the minute.
    return site.page("traces", title="Traces", listed=listed, folder=site.traces.name)


@lru_cache(maxsize=4096)
def _summarize_file(file: Path, changed: int, size: int) -> tuple[str, str]:
    """Return a trace's headline and length as text. A large file is not read just for the list."""
    if size > LISTED_MAX:
        return "", f"{size / 1e6:.1f} MB"
    try:
        trace = mask_trace(load(file))
    except DemiError as error:
        return f"cannot be read: {error.what}", ""
    return Explanation(trace).verdict, str(len(trace))


def load_source(site: Site, name: str) -> Source:
    """Load a run by its name in a URL. Raise DemiError if it does not exist."""
    run = site.run(name)
    return read_source(load(run.path), run.title, site.store)


def run(site: Site, request: Request) -> Response:
    """Return the exported page of a run, for the sandboxed frame."""
    text = html.write(load_source(site, request.path_params["name"]))
    return HTMLResponse(text, headers={"content-security-policy": SANDBOX})


def runs(site: Site, request: Request) -> Response:
    """Return the exported page that compares two runs, for the sandboxed frame."""
    names = _two_run_names(request)
    left, right = (load_source(site, name) for name in names)
    text = html.compare(left, right, site.run(names[1]).experiment)
    return HTMLResponse(text, headers={"content-security-policy": SANDBOX})


def _two_run_names(request: Request) -> list[str]:
    """Return the names of the two runs in a query. Raise UsageError."""
    names = [name for name in request.query_params.getlist("run") if name]
    if len(names) != 2:
        raise UsageError(
            f"a comparison needs two runs, not {len(names)}",
            remedy="choose two in the list of findings or of traces",
        )
    return names


def compare(site: Site, request: Request) -> Response:
    """Show two runs side by side."""
    left, right = (load_source(site, name) for name in _two_run_names(request))
    return site.page(
        "compare",
        title=f"{left.name} and {right.name}",
        address="/runs?" + urlencode([("run", name) for name in _two_run_names(request)]),
    )


def view(site: Site, request: Request) -> Response:
    """Show a run, with the controls for trying another event."""
    name = request.path_params["name"]
    return site.page("trace", title=load_source(site, name).name, run=name)


def instead(site: Site, request: Request, given: Form) -> Response:
    """List the events that could replace a step. Given one, run it and return the comparison's URL."""
    try:
        data = _ask(site, given.get("run", ""), given.get("step", ""), given.get("event", ""))
    except DemiError as error:  # The page's script reads this answer.
        data = {"events": [], "text": "; ".join(filter(None, (error.what, error.remedy)))}
    return Response(msgspec.json.encode(data), media_type="application/json")


def _ask(site: Site, name: str, step: str, event: str) -> dict[str, object]:
    run = site.run(name)
    trace = load(run.path)
    number = read_number(step)
    if not 0 < number <= len(trace):
        what = f"there is no step {step}" if step else "no step is given"
        raise UsageError(what, remedy=f"give a number from 1 to {len(trace)}")
    if not run.target and (found := find_finding_of(site.store, trace)):
        run = run._replace(target=site.find_target(found))
    answer = site.asker.ask(run.path, number, run.target, trace.header.hash_seed, event)
    text = (
        f"Instead of step {step}:"
        if answer.events
        else f"Step {step}: {describe_no_choice(trace)}."
    )
    data: dict[str, object] = {"events": answer.events, "text": answer.problem or text}
    if answer.path:
        title = f"with {event} in place of step {number}"
        experiment = html.Experiment(number, answer.absent)
        other = KeptRun(Path(answer.path), title, run.target, experiment)
        names = site.asker.keep(run), site.asker.keep(other)
        data["compare"] = "/compare?" + urlencode([("run", one) for one in names])
    return data


# ---- hunts


def hunts(site: Site, request: Request) -> Response:
    """List the searches that are running, those that were started here, and earlier ones."""
    with site.findings() as store:
        earlier = [(one, list_findings_of(store, one.id)) for one in campaigns(store, SEEN_MAX)]
    return site.page(
        "hunts",
        title="Searches",
        started=site.hunts.started[::-1],
        earlier=earlier,
        names=site.hunts.names,
    )


def search(site: Site, request: Request) -> Response:
    """Show one stored search with its findings and its table of guarantees."""
    name = request.path_params["number"]
    if not (number := read_number(name)):
        raise UsageError(f"there is no search {name}", remedy="choose one in the list of searches")
    with site.findings() as store:
        stored = campaign(store, number)
        headlines = Headlines(store)
        found = [table.finding(store, one) for one in list_findings_of(store, number)]
        rows = next((one.rows for one in list_tables(store) if one.search == number), [])
    return site.page(
        "search", title=f"Search {number}", one=stored, found=found, rows=rows, headlines=headlines
    )


def start(site: Site, request: Request, given: Form) -> Response:
    """Start a search."""
    site.hunts.start(given.get("target", "").strip(), given)
    return redirect_to("/hunts")


def stop(site: Site, request: Request, given: Form) -> Response:
    """Stop a search that was started here."""
    site.hunts.stop(read_number(request.path_params["number"]))
    return redirect_to("/hunts")


async def news(site: Site, request: Request) -> AsyncIterator[bytes]:
    """Yield a server-sent event whenever the running searches or the findings change."""
    last = b""
    while not site.closing() and not await request.is_disconnected():
        now = msgspec.json.encode(await run_in_threadpool(current_state, site))
        if now != last:
            yield b"data: " + now + b"\n\n"
            last = now
        await asyncio.sleep(POLL_SECONDS)


def current_state(site: Site) -> dict[str, object]:
    """Return the state that `news` sends to the pages."""
    newest = []
    if exists(site.store):
        with site.findings() as store:
            query = "SELECT id FROM findings WHERE same_as IS NULL ORDER BY id DESC LIMIT ?"
            newest = [number for (number,) in store.rows(query, NEWS_MAX)]
    started = [
        {"number": one.number, "state": one.state, "pid": one.process.pid}
        for one in site.hunts.started
    ]
    return {"newest": newest, "hunts": site.watched.now(), "started": started}


# ---- files

STYLES = (html.PAGE / "colours.css", Path(__file__).with_name("pages") / "site.css")
SCRIPT = Path(__file__).with_name("pages") / "site.js"


def style(site: Site, request: Request) -> Response:
    """Return the style sheet, which has the colours of the exported pages."""
    return Response("".join(file.read_text("utf-8") for file in STYLES), media_type="text/css")


def script(site: Site, request: Request) -> Response:
    """Return the script of the pages."""
    return Response(SCRIPT.read_text("utf-8"), media_type="text/javascript")


PAGES: dict[str, Page] = {
    "/": findings,
    "/findings/{number}": finding,
    "/small/{name}.svg": thumbnail,
    "/traces": traces,
    "/traces/{name:path}": view,
    "/run/{name:path}": run,
    "/runs": runs,
    "/compare": compare,
    "/hunts": hunts,
    "/searches/{number}": search,
    "/site.css": style,
    "/site.js": script,
}
CHANGES: dict[str, Change] = {
    "/findings/{number}": annotate,
    "/instead": instead,
    "/hunts/start": start,
    "/hunts/{number}/stop": stop,
}
