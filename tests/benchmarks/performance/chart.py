"""Draws ratios of CPU time as an SVG chart."""
from collections.abc import Iterator

from tables import Ratios

COLOURS: dict[str, str] = {"HAProxy": "#1f6fb4", "nginx": "#d9730d"}
LEFT, WIDTH, ROW, TOP = 130, 540, 30, 50


def text(x: float, y: float, content: object, anchor: str = "start", colour: str = "#222") -> str:
    return f'<text x="{x:.0f}" y="{y:.0f}" text-anchor="{anchor}" fill="{colour}">{content}</text>'


def draw(ratios: Ratios) -> Iterator[str]:
    rows = {name: {peer: row[peer] for peer in COLOURS if peer in row} for name, row in ratios.items()}
    unit = WIDTH / max(1.2, *(high for row in rows.values() for _, _, high in row.values()))
    bottom = TOP + ROW * len(rows)
    yield f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 720 {bottom + 30}" font-family="sans-serif" font-size="12">'
    yield '<rect width="100%" height="100%" fill="#fff"/>'
    yield text(LEFT, 18, "lb's CPU time per request divided by the peer's, with 95 % confidence intervals. Lower is better.")
    for index, (peer, colour) in enumerate(COLOURS.items()):
        yield text(LEFT + 90 * index, 38, f"&#9632; {peer}", colour=colour)
    for tick in 0, 0.25, 0.5, 0.75, 1:
        yield f'<path d="M{LEFT + unit * tick:.0f} {TOP - 4}V{bottom}" stroke="{"#222" if tick == 1 else "#ddd"}"/>'
        yield text(LEFT + unit * tick, bottom + 16, tick, "middle")
    for row, (name, peers) in enumerate(rows.items()):
        yield text(LEFT - 8, TOP + ROW * row + 16, name, "end")
        for peer, (ratio, low, high) in peers.items():
            y = TOP + ROW * row + 12 * list(COLOURS).index(peer)
            yield f'<rect x="{LEFT}" y="{y}" width="{unit * ratio:.0f}" height="11" fill="{COLOURS[peer]}"/>'
            yield f'<path d="M{LEFT + unit * low:.0f} {y + 5.5}H{LEFT + unit * high:.0f}" stroke="#000"/>'
            yield text(LEFT + unit * high + 5, y + 10, f"{ratio:.2f}")
    yield "</svg>"
