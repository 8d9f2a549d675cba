import pytest

from demi.authoring.workloads.variables import read_named_variables


@pytest.mark.parametrize(
    ("source", "is_passed"),
    [
        ("os.environ['JARS']", True),
        ("def read(): return environ.get('JARS', '')", True),
        ("os.getenv('JARS')", True),
        ("os.environ['JARS'] = 'mine'", False),
        ("settings['JARS']  # os.environ['JARS']", False),
        ("os.environ['HOME'], os.getenv('NOT_SET_ANYWHERE')", False),
        ("os.environ['JARS'] is not Python(", False),
    ],
)
def test_the_client_gets_the_variables_that_its_file_reads(
    tmp_path, monkeypatch, source, is_passed
):
    monkeypatch.setenv("JARS", "/opt/jars")
    (tmp_path / "target.py").write_text(source)
    expected = {"JARS": "/opt/jars"} if is_passed else {}
    assert read_named_variables([tmp_path / "target.py"]) == expected
