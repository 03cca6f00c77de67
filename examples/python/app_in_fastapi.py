"""Runs an app inside a web server, which also serves its health and metrics."""

from contextlib import asynccontextmanager

from fastapi import FastAPI, Response

import ottla

app = ottla.App("billing")


@asynccontextmanager
async def serving(_web: FastAPI):
    async with app:
        yield


web = FastAPI(lifespan=serving)


@web.get("/readyz")
def readyz(response: Response) -> str:
    health = app.health()
    response.status_code = 200 if health.ready else 503
    return health.reason


@web.get("/metrics")
def metrics() -> Response:
    return Response(app.metrics(), media_type="text/plain; version=0.0.4")
