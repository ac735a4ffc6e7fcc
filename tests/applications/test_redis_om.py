"""redis-om saves and finds its models, although the leader dies."""

import asyncio
import struct
from datetime import UTC, datetime, timedelta

import aredis_om
import pytest
import redis_om
from redis_om import Coordinates, Field, GeoFilter, KNNExpression, VectorFieldOptions

from tests.applications.retrieval import (
    COUNT,
    DIMENSIONS,
    about,
    at_a_follower,
    at_any_member,
    embed,
    only_our_members,  # noqa: F401
    text_of,
    topic_of,
    write_all,
)

START = datetime(2024, 1, 1, tzinfo=UTC)


@pytest.fixture
def connection(failover, monkeypatch):
    for package in (redis_om, aredis_om):  # they read REDIS_OM_URL when they are imported, before the port is known
        monkeypatch.setattr(package.connections, "URL", failover.url)
    redis_om.model.model.model_registry.clear()  # the models of earlier tests are connected to other members
    with redis_om.get_redis_connection() as made:
        yield made


def numbers(query):
    return [note.number for note in query.sort_by("number").all(batch_size=5)]


@at_any_member
@pytest.mark.parametrize("base", [redis_om.HashModel, redis_om.JsonModel])
def test_redis_om_models(failover, connection, report, base):
    class Note(base, index=True):
        number: int = Field(index=True, sortable=True)
        topic: str = Field(index=True)
        text: str = Field(index=True, full_text_search=True)
        is_odd: bool = Field(index=True)
        written: datetime = Field(index=True)
        place: Coordinates = Field(index=True)

        class Meta:
            database = connection

    def save(number):
        facts = {"is_odd": number % 2, "written": START + timedelta(number), "place": (0, number)}
        Note(pk=str(number), number=number, topic=topic_of(number), text=text_of(number), **facts).save()

    redis_om.Migrator(conn=connection).run()
    report(write_all(failover, save))
    assert numbers(Note.find()) == sorted(map(int, Note.all_pks())) == list(range(COUNT))
    for condition, expected in [
        (Note.topic == "tea", about("tea")),
        ((Note.topic != "tea") & (Note.number <= 2), [1, 2]),
        ((Note.number < 1) | (Note.number > 22), [0, 23]),
        (~(Note.number >= 2), [0, 1]),
        (Note.topic << ["tea", "snow"], about("tea")),
        ((Note.topic >> ["tea", "rain"]) & (Note.number < 4), [2, 3]),
        (Note.number << [4, 9], [4, 9]),
        (Note.topic.startswith("tr"), about("trams")),
        (Note.topic.endswith("ss"), about("chess")),
        (Note.topic.contains("rea"), about("bread")),
        (Note.text % "owl", about("owls")),
        (Note.text == text_of(3), [3]),
        (Note.is_odd == True, list(range(1, COUNT, 2))),  # noqa: E712
        (Note.written > START + timedelta(21), [22, 23]),
        (Note.place == GeoFilter(longitude=0, latitude=0, radius=150, unit="km"), [0, 1]),
    ]:
        assert numbers(Note.find(condition)) == expected, Note.find(condition).query
    assert [note.number for note in Note.find().sort_by("-number").page(2, 2)] == [21, 20]
    assert Note.find(Note.number == 1).values("topic").all() == [{"topic": "rain"}]
    assert Note.find(Note.number == 1).only("topic").first().topic == "rain"

    Note.find(Note.topic == "tea").update(topic="coffee")
    Note.get("1").update(topic="coffee")
    assert Note.find(Note.topic == "coffee").delete() == 5
    Note.get("2").expire(0)
    Note.delete_many([Note.get("3"), Note.get("4")])
    assert Note.get("5").save(nx=True) is None
    assert Note.find().count() == COUNT - 8


@at_a_follower
def test_redis_om_embedded_models_and_vectors(failover, connection):
    options = VectorFieldOptions.flat(
        VectorFieldOptions.TYPE.FLOAT32, DIMENSIONS, VectorFieldOptions.DISTANCE_METRIC.COSINE
    )

    class Part(redis_om.EmbeddedJsonModel, index=True):
        topic: str = Field(index=True)

        class Meta:
            database = connection
            embedded = True

    class Book(redis_om.JsonModel, index=True):
        number: int = Field(index=True, sortable=True)
        cover: Part
        chapters: list[Part]
        labels: list[str] = Field(index=True)
        vector: list[float] = Field(index=True, vector_options=options)
        distance: float | None = None

        class Meta:
            database = connection

    def save(number):
        parts = [Part(topic=topic_of(number)), Part(topic=f"end-{number}")]
        labels = ["all", topic_of(number)]
        Book.add([Book(number=number, cover=parts[0], chapters=parts, labels=labels, vector=embed(text_of(number)))])

    redis_om.Migrator(conn=connection).run()
    write_all(failover, save)
    assert numbers(Book.find(Book.labels << ["all"])) == list(range(COUNT))
    assert numbers(Book.find(Book.cover.topic == "tea")) == about("tea")
    assert numbers(Book.find(Book.chapters.topic == "end-7")) == [7]
    assert Book.find(Book.number == 1).values("cover__topic").all() == [{"cover__topic": "rain"}]
    knn = KNNExpression(3, Book.vector, Book.distance, struct.pack(f"{DIMENSIONS}f", *embed("tea")))
    assert [book.number for book in Book.find(Book.number > 0, knn=knn).all()] == about("tea")[1:]


@at_a_follower
@pytest.mark.usefixtures("connection")
def test_redis_om_with_asyncio_indexes_existing_models(failover):
    class Counter(aredis_om.JsonModel, index=True):
        number: int = aredis_om.Field(index=True, sortable=True)

        class Meta:
            database = aredis_om.get_redis_connection()

    with asyncio.Runner() as runner:
        write_all(failover, lambda number: runner.run(Counter(number=number).save()))
        runner.run(aredis_om.Migrator(conn=Counter.db()).run())
        assert [each.number for each in runner.run(Counter.find().sort_by("number").all())] == list(range(COUNT))
        runner.run(Counter.db().aclose())
