"""A cinema of three Flask services that call one another with requests.

This is an ordinary program that does not depend on demi.
"""

import os
import threading

import requests
from flask import Flask, jsonify

PORT = 5000
PATIENCE = 5  # seconds
MOVIES = {"1": "Metropolis", "2": "Nosferatu"}
BOOKINGS = {"ann": ["1"], "bob": ["1", "2"]}


def movies():
    app = Flask("movies")

    @app.get("/movies/<number>")
    def movie(number):
        return jsonify(title=MOVIES[number])

    app.run("0.0.0.0", PORT)


def bookings():
    app = Flask("bookings")

    @app.get("/bookings/<name>")
    def booked(name):
        return jsonify(BOOKINGS[name])

    app.run("0.0.0.0", PORT)


def users():
    app = Flask("users")

    def title(number):
        """Look up a movie's title. A page without titles is better than no page."""
        try:
            answer = requests.get(f"http://movies:{PORT}/movies/{number}", timeout=PATIENCE)
        except requests.RequestException:
            return "?"
        if answer.status_code != 200 and not os.environ.get("CARELESS"):
            return "?"
        return answer.json()["title"]

    @app.get("/users/<name>")
    def user(name):
        try:
            answer = requests.get(f"http://bookings:{PORT}/bookings/{name}", timeout=PATIENCE)
        except requests.Timeout:
            return jsonify(error="the bookings take too long"), 504
        except requests.ConnectionError:
            return jsonify(error="no bookings"), 503
        if answer.status_code != 200:
            return jsonify(error="no bookings"), 503
        return jsonify([title(number) for number in answer.json()])

    app.run("0.0.0.0", PORT)


def browser():
    threading.Event().wait()


def look(name):
    try:
        print(requests.get(f"http://users:{PORT}/users/{name}").text.strip())
    except requests.RequestException as error:
        print(type(error).__name__)
