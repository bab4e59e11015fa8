/** A force-directed layout, in which links pull their nodes together and all nodes push each other away. */

const ROUNDS = 220;
/** A graph with this share of all possible links looks best as a circle, and so does a ring. */
const DENSE = 0.7;

/** Returns coordinates from 0 to 1 in both directions for `count` nodes; `links` are {one, other}. */
export function layout(count, links) {
  const places = Array.from({ length: count }, (_, index) => {
    const angle = (2 * Math.PI * index) / count - Math.PI / 2;
    return { x: Math.cos(angle), y: Math.sin(angle) };
  });
  const isRing = links.every(({ one, other }) => [1, count - 1].includes(Math.abs(one - other)));
  if (!isRing && links.length < (DENSE * count * (count - 1)) / 2) relax(places, links);
  return fitted(places);
}

/** Fruchterman and Reingold, 1991: the steps become smaller with each round. */
function relax(places, links) {
  const ideal = 1.6 / Math.sqrt(places.length);
  for (let round = 0; round < ROUNDS; round += 1) {
    const moves = places.map(() => ({ x: 0, y: 0 }));
    const push = (one, other, force) => {
      const x = places[one].x - places[other].x || 1e-3 * (one - other);
      const y = places[one].y - places[other].y || 1e-3;
      const distance = Math.hypot(x, y);
      const strength = force(distance) / distance;
      moves[one].x += x * strength;
      moves[one].y += y * strength;
      moves[other].x -= x * strength;
      moves[other].y -= y * strength;
    };
    for (let one = 0; one < places.length; one += 1) {
      for (let other = 0; other < one; other += 1) push(one, other, (distance) => (ideal * ideal) / distance);
    }
    for (const { one, other } of links) push(one, other, (distance) => (-distance * distance) / ideal);
    const most = 0.15 * (1 - round / ROUNDS);
    places.forEach((place, index) => {
      const length = Math.hypot(moves[index].x, moves[index].y) || 1;
      place.x += (moves[index].x / length) * Math.min(length, most);
      place.y += (moves[index].y / length) * Math.min(length, most);
    });
  }
}

function fitted(places) {
  const scale = (key) => {
    const values = places.map((place) => place[key]);
    const low = Math.min(...values);
    const span = Math.max(...values) - low;
    return (value) => (span ? (value - low) / span : 0.5);
  };
  const [x, y] = [scale("x"), scale("y")];
  return places.map((place) => ({ x: x(place.x), y: y(place.y) }));
}
