"""Installs Wagtail's demo site, edits and searches it, and prints the results.

The arguments are the kind of server, and its driver's arguments as JSON.
"""

import json
import sys

import django
import pymysql
from django.apps import apps
from django.conf import settings
from django.core.management import call_command

DJANGO = ("auth", "contenttypes", "sessions", "admin")
WAGTAIL = (
    *("admin", "users", "images", "documents", "embeds", "search", "snippets", "test.demosite"),
    *("contrib.forms", "contrib.redirects", "contrib.search_promotions"),
)


def main(kind, options):
    pymysql.install_as_MySQLdb()
    database = {
        "ENGINE": f"django.db.backends.{'postgresql' if kind == 'postgres' else 'mysql'}",
        "NAME": options.pop("dbname" if kind == "postgres" else "database"),
        "OPTIONS": options,
    }
    settings.configure(
        DATABASES={"default": database},
        INSTALLED_APPS=[
            *(f"django.contrib.{name}" for name in DJANGO),
            *(f"wagtail.{name}" for name in WAGTAIL),
            *("wagtail", "taggit", "django.contrib.postgres"),
        ],
        LANGUAGE_CODE="en",
        ROOT_URLCONF="wagtail.urls",
        SECRET_KEY="only-for-tests",
        STATIC_URL="/static/",
    )
    django.setup()
    call_command("migrate")
    call_command("loaddata", "demosite.json")
    pages = apps.get_model("demosite.BlogEntryPage").objects
    for page in pages.order_by("id"):
        page.title += " Grüße 東京 🙂"
        page.save_revision().publish()
    call_command("update_index", verbosity=0)  # It would print addresses of objects.
    call_command("rebuild_references_index", verbosity=0)
    print(sorted(page.title for page in pages.search("blog")))
    print(list(apps.get_model("wagtailcore.Page").objects.order_by("title").values_list("title")))
    call_command("inspectdb")


if __name__ == "__main__":
    main(sys.argv[1], json.loads(sys.argv[2]))
