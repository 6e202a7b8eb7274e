"""redisvl and Redis OM, with their default settings. Takes REDIS_URL, checks itself, and prints `passed`."""

import os

from redis import Redis
from redis_om import Field, HashModel, JsonModel, Migrator
from redisvl.index import SearchIndex
from redisvl.query import CountQuery, TextQuery, VectorQuery, VectorRangeQuery
from redisvl.query.filter import Num, Tag

URL = os.environ["REDIS_URL"]
DATABASE = Redis.from_url(URL, decode_responses=True)


def expect(got: object, wanted: object) -> None:
    if got != wanted:
        raise AssertionError(f"got {got!r}, not {wanted!r}")


def redisvl() -> None:
    vector = {"dims": 2, "algorithm": "hnsw", "distance_metric": "l2"}
    fields = [
        {"name": "about", "type": "text"},
        {"name": "side", "type": "tag"},
        {"name": "number", "type": "numeric"},
        {"name": "place", "type": "vector", "attrs": vector},
    ]
    index = SearchIndex.from_dict({"index": {"name": "houses", "storage_type": "json"}, "fields": fields}, redis_url=URL)
    index.create()
    index.load(
        {"about": "gardens" if n == 7 else "a yard", "side": ["even", "odd"][n % 2], "number": n, "place": [n, 0]}
        for n in range(100)
    )

    def numbers(query: VectorQuery | VectorRangeQuery | TextQuery) -> list[int]:
        return [int(found["number"]) for found in index.query(query)]

    expect(numbers(VectorQuery([40.2, 0], "place", ["number"], Tag("side") == "odd", num_results=3)), [41, 39, 43])
    expect(numbers(VectorRangeQuery([0.0, 0], "place", ["number"], distance_threshold=5)), [0, 1, 2])
    expect(numbers(TextQuery("garden", "about", return_fields=["number"], stopwords=None)), [7])
    expect(index.query(CountQuery(Num("number") >= 90)), 10)
    index.delete(drop=True)
    expect((index.exists(), DATABASE.keys("rvl:*")), (False, []))


class Book(HashModel, index=True):
    title: str = Field(index=True, full_text_search=True)
    year: int = Field(index=True, sortable=True)

    class Meta:
        database = DATABASE


class Reader(JsonModel, index=True):
    name: str = Field(index=True)
    likes: list[str] = Field(index=True)

    class Meta:
        database = DATABASE


def redis_om() -> None:
    Migrator(conn=DATABASE).run()
    for year in range(1990, 2020):
        Book(title="Sailing ships" if year % 10 == 0 else "Cooking", year=year).save()
    expect([book.year for book in Book.find(Book.title % "ship").sort_by("-year").all()], [2010, 2000, 1990])
    expect(Book.find((Book.year >= 2000) & (Book.year < 2005)).count(), 5)
    ann = Reader(name="Ann O'Neil", likes=["ships", "tea"]).save()
    expect(Reader.find(Reader.likes << ["tea"]).first(), ann)
    ann.update(name="Ann Lee")
    expect((Reader.find(Reader.name == "Ann O'Neil").all(), Reader.find(Reader.name == "Ann Lee").all()), ([], [ann]))


redisvl()
redis_om()
print("passed")
