from app import app


def test_points():
    assert app.test_client().post("/points").status_code == 200


def test_withdraw():
    assert app.test_client().post("/withdraw").status_code == 200
